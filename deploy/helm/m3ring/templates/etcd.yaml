{{- $members := include "m3ring.etcdMembers" . | fromJson }}
{{- if $members }}
{{- $etcd := .Values.etcd }}
{{- $role := dict "root" . "role" "etcd" }}
{{- $name := include "m3ring.roleName" $role }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
data:
  # Not an argument, since changing one would restart the healthy members while another is lost.
  ETCD_INITIAL_CLUSTER_STATE: {{ $etcd.initialClusterState | default "new" }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
spec:
  clusterIP: None
  # Members must reach each other to become ready.
  publishNotReadyAddresses: true
  selector:
    {{- include "m3ring.roleSelector" $role | nindent 4 }}
  ports:
    - {name: client, port: 2379, targetPort: client}
    - {name: peer, port: 2380, targetPort: peer}
    - {name: metrics, port: 2381, targetPort: metrics}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
spec:
  replicas: {{ len $members }}
  serviceName: {{ $name }}
  podManagementPolicy: Parallel
  minReadySeconds: 30
  updateStrategy: {{ include "m3ring.updateStrategy" $role }}
  selector:
    matchLabels:
      {{- include "m3ring.roleSelector" $role | nindent 6 }}
  template:
    {{- include "m3ring.etcdPod" $role | nindent 4 }}
  volumeClaimTemplates:
    {{- include "m3ring.claim" (dict "root" . "size" $etcd.persistence.size "class" $etcd.persistence.storageClass) | nindent 4 }}
---
{{ include "m3ring.disruptionBudget" $role }}
{{- if $etcd.networkPolicy }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.roleLabels" $role | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "m3ring.roleSelector" $role | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 2379}]
      from:
        - podSelector:
            {{- include "m3ring.nodes" . | nindent 12 }}
    - ports: [{port: 2379}, {port: 2380}]
      from:
        - podSelector:
            matchLabels:
              {{- include "m3ring.roleSelector" $role | nindent 14 }}
    # Only metrics and health.
    - ports: [{port: 2381}]
{{- end }}
{{- end }}
