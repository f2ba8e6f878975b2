{{- if .Values.shrinkHook.enabled }}
{{- $name := include "trandb.name" . }}
{{- $keep := list }}
{{- range until (int .Values.nodes) }}
{{- $keep = append $keep (printf "%s-%d" $name .) }}
{{- end }}
{{- $installed := include "trandb.installed" . | fromYaml }}
{{- $before := int (get $installed "trandb/nodes") }}
{{- $keepsReplicas := eq (int (get $installed "trandb/replicasPerShard")) (int .Values.replicasPerShard) }}
{{- $keepsAllPods := and $before (le $before (int .Values.nodes)) }}
# Sets the number of replicas, and moves all data to the pods that stay. If the job fails, Helm deletes no pod.
apiVersion: batch/v1
kind: Job
metadata:
  name: {{ $name }}-shrink
  labels: {{- include "trandb.labels" . | nindent 4 }}
  annotations:
    # An upgrade that keeps all pods and replicas skips the job, so that it can repair an unavailable cluster.
    helm.sh/hook: pre-rollback{{ if not (and $keepsAllPods $keepsReplicas) }},pre-upgrade{{ end }}
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
spec:
  backoffLimit: 2
  activeDeadlineSeconds: {{ mul (add1 .Values.shrinkHook.waitMinutes) 60 }}
  template:
    metadata:
      labels:
        {{- include "trandb.releaseSelector" . | nindent 8 }}
        app.kubernetes.io/component: shrink
    spec:
      {{- include "trandb.pod" . | nindent 6 }}
      restartPolicy: Never
      initContainers:
        - name: replicas
          {{- include "trandb.command" . | nindent 10 }}
          args: [cluster, replicas, {{ quote .Values.replicasPerShard }}, --yes, --wait, {{ .Values.shrinkHook.waitMinutes }}m]
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      containers:
        - name: shrink
          {{- include "trandb.command" . | nindent 10 }}
          args: [cluster, shrink, --keep, {{ join "," $keep | quote }}, --wait, {{ .Values.shrinkHook.waitMinutes }}m]
          volumeMounts:
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "trandb.secretVolume" (include "trandb.commandSecrets" .) | nindent 8 }}
{{- end }}
