{{- if .Values.serviceMonitor.enabled }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ include "trandb.name" . }}
  labels: {{- merge (include "trandb.labels" . | fromYaml) .Values.serviceMonitor.labels | toYaml | nindent 4 }}
spec:
  selector:
    matchLabels: {{- include "trandb.nodeSelector" . | nindent 6 }}
  endpoints:
    - port: client
      path: /metrics
      scheme: {{ include "trandb.scheme" . }}
      interval: {{ quote .Values.serviceMonitor.interval }}
      relabelings:
        - {action: replace, targetLabel: job, replacement: {{ include "trandb.job" . | quote }}}
      {{- with .Values.tokensSecret }}
      authorization:
        credentials: {name: {{ quote . }}, key: metrics-token}
      {{- end }}
      {{- with include "trandb.adminTokenSecret" . }}
      authorization:
        credentials: {name: {{ quote . }}, key: admin-token}
      {{- end }}
      {{- with .Values.tls.serverSecret }}
      tlsConfig:
        serverName: {{ include "trandb.host" $ }}
        ca:
          secret: {name: {{ quote . }}, key: ca.crt}
        {{- with $.Values.tls.clientSecret }}
        cert:
          secret: {name: {{ quote . }}, key: tls.crt}
        keySecret: {name: {{ quote . }}, key: tls.key}
        {{- end }}
      {{- end }}
{{- end }}
