{{- define "trandb.credentialsSecret" -}}
{{ .Values.credentialsSecret | default (print (include "trandb.name" .) "-credentials") }}
{{- end }}

{{/* The name of the Secret with the admin token. Empty if the clients have other credentials. */}}
{{- define "trandb.adminTokenSecret" -}}
{{ if not (or .Values.tokensSecret .Values.tls.clientSecret) }}{{ include "trandb.credentialsSecret" . }}{{ end }}
{{- end }}

{{/* The name of the Secret with the peer secret. Empty if the nodes have certificates. */}}
{{- define "trandb.peerSecretSecret" -}}
{{ if not .Values.tls.peerSecret }}{{ include "trandb.credentialsSecret" . }}{{ end }}
{{- end }}

{{/* Each table maps a variable to the Secret and the key of its file. Rows without a Secret are skipped. */}}

{{- define "trandb.serverSecrets" -}}
TRANDB_TLS_CERT: {secret: {{ quote .Values.tls.serverSecret }}, key: tls.crt}
TRANDB_TLS_KEY: {secret: {{ quote .Values.tls.serverSecret }}, key: tls.key}
TRANDB_TLS_CLIENT_CA: {secret: {{ quote .Values.tls.clientSecret }}, key: ca.crt}
TRANDB_PEER_TLS_CERT: {secret: {{ quote .Values.tls.peerSecret }}, key: tls.crt}
TRANDB_PEER_TLS_KEY: {secret: {{ quote .Values.tls.peerSecret }}, key: tls.key}
TRANDB_PEER_TLS_CA: {secret: {{ quote .Values.tls.peerSecret }}, key: ca.crt}
TRANDB_TOKENS: {secret: {{ quote .Values.tokensSecret }}, key: tokens}
TRANDB_PEER_SECRET_FILE: {secret: {{ include "trandb.peerSecretSecret" . | quote }}, key: peer-secret}
{{- if not .Values.insecure }}
TRANDB_ADMIN_TOKEN_FILE: {secret: {{ include "trandb.adminTokenSecret" . | quote }}, key: admin-token}
{{- end }}
{{- end }}

{{/* Jobs have the token even with `insecure`: a rollback runs them against the nodes of a later revision. */}}
{{- define "trandb.commandSecrets" -}}
TRANDB_CA_CERT: {secret: {{ quote .Values.tls.serverSecret }}, key: ca.crt}
TRANDB_CLIENT_CERT: {secret: {{ quote .Values.tls.clientSecret }}, key: tls.crt}
TRANDB_CLIENT_KEY: {secret: {{ quote .Values.tls.clientSecret }}, key: tls.key}
TRANDB_TOKEN_FILE: {secret: {{ .Values.tokensSecret | default (include "trandb.adminTokenSecret" .) | quote }}, key: admin-token}
{{- end }}

{{/* The entries of `env` for a table. */}}
{{- define "trandb.secretVariables" -}}
{{- range $variable, $file := fromYaml . }}
{{- if $file.secret }}
- name: {{ $variable }}
  value: /secrets/{{ lower $variable }}
{{- end }}
{{- end }}
{{- end }}

{{/* The volume for a table. The kubelet updates its files when a Secret changes. */}}
{{- define "trandb.secretVolume" -}}
{{- $sources := list }}
{{- range $variable, $file := fromYaml . }}
{{- if $file.secret }}
{{- $item := dict "key" $file.key "path" (lower $variable) }}
{{- $sources = append $sources (dict "secret" (dict "name" $file.secret "items" (list $item))) }}
{{- end }}
{{- end -}}
- name: secrets
  projected:
    defaultMode: 0440
    sources: {{- toYaml $sources | nindent 6 }}
{{- end }}
