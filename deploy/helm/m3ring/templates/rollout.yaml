{{- if include "m3ring.hasRollout" . }}
{{- $role := dict "root" . "role" "rollout" }}
{{- $name := include "m3ring.roleName" $role }}
{{- $pod := include "m3ring.rolloutPod" . }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  - apiGroups: [""]
    resources: [pods]
    verbs: [delete]
    resourceNames:
      {{- range include "m3ring.instances" . | fromJsonArray }}
      - {{ splitList "=" . | first }}
      {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name }}, namespace: {{ quote .Release.Namespace }}}
---
# Not a hook: a rollout can take longer than Helm waits.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "m3ring.name" . }}-roll-{{ sha256sum $pod | trunc 8 }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
  annotations:
    # A reverted change renders the name of an earlier job, which Argo CD keeps unless it prunes. This runs it again.
    argocd.argoproj.io/sync-options: Force=true,Replace=true
spec:
  backoffLimit: 20
  template:
    {{- $pod | nindent 4 }}
{{- end }}
