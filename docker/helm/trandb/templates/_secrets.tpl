{{/* Each table maps a variable to the Secret and the key of its file. Rows without a Secret are skipped. */}}

{{- define "trandb.serverSecrets" -}}
TRANDB_TLS_CERT: {secret: {{ quote .Values.tls.serverSecret }}, key: tls.crt}
TRANDB_TLS_KEY: {secret: {{ quote .Values.tls.serverSecret }}, key: tls.key}
TRANDB_TLS_CLIENT_CA: {secret: {{ quote .Values.tls.clientSecret }}, key: ca.crt}
TRANDB_PEER_TLS_CERT: {secret: {{ quote .Values.tls.peerSecret }}, key: tls.crt}
TRANDB_PEER_TLS_KEY: {secret: {{ quote .Values.tls.peerSecret }}, key: tls.key}
TRANDB_PEER_TLS_CA: {secret: {{ quote .Values.tls.peerSecret }}, key: ca.crt}
TRANDB_TOKENS: {secret: {{ quote .Values.tokensSecret }}, key: tokens}
{{- end }}

{{- define "trandb.commandSecrets" -}}
TRANDB_CA_CERT: {secret: {{ quote .Values.tls.serverSecret }}, key: ca.crt}
TRANDB_CLIENT_CERT: {secret: {{ quote .Values.tls.clientSecret }}, key: tls.crt}
TRANDB_CLIENT_KEY: {secret: {{ quote .Values.tls.clientSecret }}, key: tls.key}
TRANDB_TOKEN_FILE: {secret: {{ quote .Values.tokensSecret }}, key: admin-token}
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
