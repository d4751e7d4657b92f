{{- with include "m3ring.web" . | fromYaml }}
{{- $name := printf "%s-web" (include "m3ring.name" $) }}
{{- if include "m3ring.createsCertificate" $ }}
  {{- /* An upgrade keeps the certificate. All nodes share it, and accept it for any host since it is its own CA file. */}}
  {{- $installed := lookup "v1" "Secret" $.Release.Namespace $name }}
  {{- $tls := (dig "data" "web.yml" "" $installed | b64dec | fromYaml).tls_cluster_config }}
  {{- if not ($tls).key }}
    {{- $new := genSelfSignedCert "m3ring" nil (list "m3ring") 36500 }}
    {{- $tls = dict "cert" $new.Cert "key" $new.Key "client_ca" $new.Cert }}
  {{- end }}
  {{- $_ := set . "tls_cluster_config" $tls }}
{{- end }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels:
    {{- include "m3ring.labels" $ | nindent 4 }}
data:
  web.yml: {{ printf "%s\n" (toYaml .) | b64enc }}
{{- end }}
