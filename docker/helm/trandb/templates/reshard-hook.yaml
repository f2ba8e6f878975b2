{{- $isInstalled := include "trandb.installed" . | fromYaml }}
{{- $isFounding := eq (int (include "trandb.foundingShards" .)) (int .Values.shards) }}
{{- if and .Values.shards .Values.shrinkHook.enabled (not (and $isInstalled $isFounding)) }}
# Lets the cluster double its shards. They split after the job has ended.
# Only `helm upgrade --wait` holds the job back until the pods are updated.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ include "trandb.name" . }}-reshard
  labels: {{- include "trandb.labels" . | nindent 4 }}
  annotations:
    helm.sh/hook: post-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 4
  activeDeadlineSeconds: {{ mul (add1 .Values.shrinkHook.waitMinutes) 60 }}
  template:
    metadata:
      labels:
        {{- include "trandb.releaseSelector" . | nindent 8 }}
        app.kubernetes.io/component: reshard
    spec:
      {{- include "trandb.pod" . | nindent 6 }}
      restartPolicy: Never
      containers:
        - name: reshard
          {{- include "trandb.command" . | nindent 10 }}
          args: [cluster, reshard, {{ quote .Values.shards }}, --detach{{ range .Values.partitions }}, {{ print "--partition=" . | quote }}{{ end }}]
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "trandb.secretVolume" (include "trandb.commandSecrets" .) | nindent 8 }}
{{- end }}
