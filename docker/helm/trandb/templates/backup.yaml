{{- if .Values.backup.enabled }}
apiVersion: batch/v1
kind: CronJob
metadata:
  name: {{ include "trandb.name" . }}-backup
  labels: {{- include "trandb.labels" . | nindent 4 }}
spec:
  schedule: {{ quote .Values.backup.schedule }}
  timeZone: Etc/UTC
  concurrencyPolicy: Forbid
  jobTemplate:
    spec:
      backoffLimit: 3
      activeDeadlineSeconds: 10800
      template:
        metadata:
          labels:
            {{- include "trandb.releaseSelector" . | nindent 12 }}
            app.kubernetes.io/component: backup
        spec:
          {{- include "trandb.pod" . | nindent 10 }}
          {{- with .Values.backup.serviceAccountName }}
          serviceAccountName: {{ quote . }}
          {{- end }}
          restartPolicy: Never
          # The upload starts only when the backup is complete and verified.
          initContainers:
            - name: backup
              {{- include "trandb.command" . | nindent 14 }}
              args: [backup, /tmp/trandb.backup]
              volumeMounts:
                - {name: scratch, mountPath: /tmp}
                - {name: secrets, mountPath: /secrets, readOnly: true}
          containers:
            - name: upload
              image: {{ required "backup.upload.image is missing: name an image for backup.upload.command" .Values.backup.upload.image | quote }}
              command: {{- toYaml .Values.backup.upload.command | nindent 16 }}
              {{- include "trandb.securityContext" . | nindent 14 }}
              resources: {{- toYaml .Values.jobResources | nindent 16 }}
              envFrom: {{- toYaml .Values.backup.upload.envFrom | nindent 16 }}
              env:
                - name: HOME
                  value: /tmp
                - name: FILE
                  value: /tmp/trandb.backup
                - name: DESTINATION
                  value: {{ required "backup.destination is missing: name one, such as s3://bucket/trandb" .Values.backup.destination | trimSuffix "/" | quote }}
              volumeMounts:
                - {name: scratch, mountPath: /tmp}
          volumes:
            - name: scratch
              emptyDir: {}
            {{- include "trandb.secretVolume" (include "trandb.commandSecrets" .) | nindent 12 }}
{{- end }}
