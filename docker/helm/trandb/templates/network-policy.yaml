{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "trandb.name" . }}
  labels: {{- include "trandb.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {{- include "trandb.nodeSelector" . | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 8081
      from:
        - podSelector:
            matchLabels: {{- include "trandb.nodeSelector" . | nindent 14 }}
    - ports:
        - port: 8080
      {{- with .Values.networkPolicy.clients }}
      from:
        - podSelector:
            matchLabels: {{- include "trandb.releaseSelector" $ | nindent 14 }}
        {{- toYaml . | nindent 8 }}
      {{- end }}
{{- end }}
