{{- $cluster := ternary .Values.cluster nil (default false (.Values.cluster).enabled) }}
{{- range $set := include "m3ring.sets" . | fromJsonArray }}
{{- with $ }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $set.name }}
  labels:
    {{- include "m3ring.labels" . | nindent 4 }}
spec:
  {{- if $cluster }}
  replicas: {{ $set.replicas }}
  serviceName: {{ include "m3ring.name" . }}-peers
  # No pod is ready before a majority runs, so none may wait for another.
  podManagementPolicy: Parallel
  {{- if $set.zone }}
  # Kubernetes would update all sets at once, and so stop several replicas of a shard.
  updateStrategy: {type: OnDelete}
  {{- else }}
  # A restarted pod has a new address. Its peers' DNS may have the old one cached for this long.
  minReadySeconds: 30
  {{- end }}
  {{- else }}
  # The node is standalone: a second replica would be a separate database.
  replicas: 1
  serviceName: {{ include "m3ring.name" . }}
  {{- end }}
  selector:
    matchLabels:
      {{- include "m3ring.selector" . | nindent 6 }}
      {{- with $set.zone }}
      m3ring/zone: {{ quote . }}
      {{- end }}
  template:
    metadata:
      labels:
        {{- include "m3ring.labels" . | nindent 8 }}
        {{- with $set.zone }}
        m3ring/zone: {{ quote . }}
        {{- end }}
      annotations:
        checksum/config: {{ include "m3ring.config" . | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: {{ .Values.stopSeconds }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          {{- toYaml .Values.seccompProfile | nindent 10 }}
      containers:
        - name: m3ring
          image: {{ include "m3ring.image" . }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            {{- $args := concat (list "-f" "/etc/m3dbnode/m3dbnode.yml") (.Values.args | default list) | toStrings }}
            {{- toYaml $args | nindent 12 }}
          {{- with .Values.env }}
          env:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          {{- with .Values.envFrom }}
          envFrom:
            {{- toYaml . | nindent 12 }}
          {{- end }}
          ports:
            - {name: api, containerPort: {{ .Values.containerPorts.api }}}
            - {name: metrics, containerPort: {{ .Values.containerPorts.metrics }}}
            {{- if $cluster }}
            - {name: peer, containerPort: 9000}
            {{- end }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          # The probe has the node's arguments, and so finds its address and its certificate.
          startupProbe:
            exec: {command: &health {{ concat (list "/m3ring" "health") $args | toJson }}}
            periodSeconds: 5
            timeoutSeconds: 5
            failureThreshold: {{ div .Values.startSeconds 5 }}
          livenessProbe:
            exec: {command: *health}
            periodSeconds: 15
            timeoutSeconds: 5
            failureThreshold: 8
          readinessProbe:
            {{- if $cluster }}
            # Fails while the node is not in the placement, bootstraps, or reaches too few replicas.
            exec: {command: {{ concat (list "/m3ring" "health" "--ready") $args | toJson }}}
            {{- else }}
            exec: {command: *health}
            {{- end }}
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/m3db}
            - {name: config, mountPath: /etc/m3dbnode, readOnly: true}
            {{- if and $cluster (or $cluster.etcd.caSecret $cluster.etcd.passwordSecret) }}
            - {name: etcd, mountPath: /etc/m3ring-etcd, readOnly: true}
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap: {name: {{ include "m3ring.name" . }}}
        {{- if and $cluster (or $cluster.etcd.caSecret $cluster.etcd.passwordSecret) }}
        - name: etcd
          projected:
            sources:
              {{- with $cluster.etcd.caSecret }}
              - secret: {name: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- end }}
              {{- with $cluster.etcd.clientSecret }}
              - secret: {name: {{ quote . }}, items: [{key: tls.crt, path: tls.crt}, {key: tls.key, path: tls.key}]}
              {{- end }}
              {{- with $cluster.etcd.passwordSecret }}
              - secret: {name: {{ quote . }}, items: [{key: {{ quote $cluster.etcd.passwordKey }}, path: password}]}
              {{- end }}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- $nodeSelector := deepCopy (.Values.nodeSelector | default dict) }}
      {{- if $set.zone }}{{ $_ := set $nodeSelector $cluster.zoneLabel $set.zone }}{{ end }}
      {{- with $nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- $affinity := deepCopy (.Values.affinity | default dict) }}
      {{- if and $cluster (not $affinity.podAntiAffinity) }}
      {{- $_ := set $affinity "podAntiAffinity" (include "m3ring.antiAffinity" . | fromYaml) }}
      {{- end }}
      {{- with $affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.persistence.storageClass }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests:
            storage: {{ .Values.persistence.size }}
{{- end }}
{{- end }}
