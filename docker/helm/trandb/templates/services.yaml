# Clients reach the ready nodes.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trandb.name" . }}
  labels: {{- include "trandb.labels" . | nindent 4 }}
  annotations: {{- toYaml .Values.service.annotations | nindent 4 }}
spec:
  type: {{ .Values.service.type }}
  selector: {{- include "trandb.nodeSelector" . | nindent 4 }}
  ports:
    - {name: client, port: 8080, targetPort: client}
---
# Each pod has a stable name.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "trandb.name" . }}-nodes
  labels:
    {{- include "trandb.labels" . | nindent 4 }}
    app.kubernetes.io/component: node
spec:
  clusterIP: None
  # Nodes must find each other to become ready.
  publishNotReadyAddresses: true
  selector: {{- include "trandb.nodeSelector" . | nindent 4 }}
  ports:
    - {name: client, port: 8080, targetPort: client}
    - {name: peer, port: 8081, targetPort: peer}
