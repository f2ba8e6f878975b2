{{- if .Values.adminPod }}
# An idle pod with the credentials of the jobs, for `kubectl exec`.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "trandb.name" . }}-admin
  labels: {{- include "trandb.labels" . | nindent 4 }}
spec:
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- include "trandb.releaseSelector" . | nindent 6 }}
      app.kubernetes.io/component: admin
  template:
    metadata:
      labels:
        {{- include "trandb.releaseSelector" . | nindent 8 }}
        app.kubernetes.io/component: admin
    spec:
      {{- include "trandb.pod" . | nindent 6 }}
      # As process 1, `trandb shell` ignores SIGTERM.
      terminationGracePeriodSeconds: 1
      containers:
        - name: admin
          {{- include "trandb.command" . | nindent 10 }}
          # The image has no `sleep`. This command waits for input.
          args: [shell]
          stdin: true
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "trandb.secretVolume" (include "trandb.commandSecrets" .) | nindent 8 }}
{{- end }}
