{{- $isUsed := or (include "trandb.adminTokenSecret" .) (include "trandb.peerSecretSecret" .) }}
{{- if and $isUsed (not .Values.credentialsSecret) }}
{{- /* With access to a cluster, even an empty list is an object. */}}
{{- if not (lookup "apps/v1" "StatefulSet" .Release.Namespace "") }}
{{- fail "without access to the cluster, each rendering would generate other secrets: create a Secret with the keys admin-token and peer-secret, and name it in credentialsSecret. Running nodes without these secrets also need allowPlainPeers=true for one rollout" }}
{{- end }}
{{- $name := include "trandb.credentialsSecret" . }}
{{- $existing := lookup "v1" "Secret" .Release.Namespace $name | dig "data" dict }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}
  labels: {{- include "trandb.labels" . | nindent 4 }}
  annotations:
    # The Secret stays as long as the volumes, and a new release of the same name adopts both.
    helm.sh/resource-policy: keep
data:
  {{- range list "admin-token" "peer-secret" }}
  {{ . }}: {{ get $existing . | default (randAlphaNum 43 | b64enc) | quote }}
  {{- end }}
{{- end }}
