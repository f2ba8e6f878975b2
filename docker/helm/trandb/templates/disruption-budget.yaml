apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "trandb.name" . }}
  labels: {{- include "trandb.labels" . | nindent 4 }}
spec:
  # Any two pods may be the majority of a shard, however many pods there are.
  maxUnavailable: 1
  selector:
    matchLabels: {{- include "trandb.nodeSelector" . | nindent 6 }}
