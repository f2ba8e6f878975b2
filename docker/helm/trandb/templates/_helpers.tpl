{{/* The prefix of all names. With its suffix, a CronJob's name has at most 52 characters. */}}
{{- define "trandb.name" -}}
{{- $name := ternary .Release.Name (printf "%s-trandb" .Release.Name) (contains "trandb" .Release.Name) -}}
{{- if not (regexMatch "^[a-z][a-z0-9-]{0,44}$" $name) -}}
{{- fail (printf "%s must start with a letter, and have no dots and at most 45 characters: choose another release name" $name) -}}
{{- end -}}
{{- $name -}}
{{- end }}

{{/* The name of the Service for clients. */}}
{{- define "trandb.host" -}}
{{ include "trandb.name" . }}.{{ .Release.Namespace }}.svc
{{- end }}

{{/* The domain of the pods' stable names. */}}
{{- define "trandb.domain" -}}
{{ include "trandb.name" . }}-nodes.{{ .Release.Namespace }}.svc.{{ .Values.clusterDomain }}
{{- end }}

{{- define "trandb.scheme" -}}
{{ if .Values.tls.serverSecret }}https{{ else }}http{{ end }}
{{- end }}

{{/* `helm upgrade --reuse-values` leaves out the values that an earlier chart did not have, hence the defaults. */}}
{{- define "trandb.updateStrategy" -}}
{{ .Values.updateStrategy | default "RollingUpdate" }}
{{- end }}

{{- define "trandb.listenAddress" -}}
{{ if .Values.ipv6 }}[::]{{ else }}0.0.0.0{{ end }}
{{- end }}

{{/* Prometheus's job. The alerts and the dashboard need a name that starts with "trandb". */}}
{{- define "trandb.job" -}}
{{- $service := print (include "trandb.name" .) "-nodes" -}}
{{ .Values.serviceMonitor.job | default (ternary $service (print "trandb-" $service) (hasPrefix "trandb" $service)) }}
{{- end }}

{{- define "trandb.releaseSelector" -}}
app.kubernetes.io/name: trandb
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "trandb.nodeSelector" -}}
{{ include "trandb.releaseSelector" . }}
app.kubernetes.io/component: node
{{- end }}

{{- define "trandb.labels" -}}
{{ include "trandb.releaseSelector" . }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end }}

{{/* The annotations of the installed StatefulSet, as YAML. Empty without access to a cluster. */}}
{{- define "trandb.installed" -}}
{{- lookup "apps/v1" "StatefulSet" .Release.Namespace (include "trandb.name" .) | dig "metadata" "annotations" dict | toYaml -}}
{{- end }}

{{/* The number of shards at the first installation. */}}
{{- define "trandb.foundingShards" -}}
{{- $installed := include "trandb.installed" . | fromYaml }}
{{- get $installed "trandb/foundingShards" | default (get $installed "trandb/shards") | default (include "trandb.shards" .) }}
{{- end }}

{{/* The number of shards after this installation or upgrade. */}}
{{- define "trandb.shards" -}}
{{- .Values.shards | default (get (include "trandb.installed" . | fromYaml) "trandb/shards") | default 1 }}
{{- end }}

{{/* Settings of all pods. Service links are off: they would add variables such as TRANDB_PORT. */}}
{{- define "trandb.pod" -}}
automountServiceAccountToken: false
enableServiceLinks: false
securityContext:
  runAsNonRoot: true
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
{{- range $key, $value := pick .Values "imagePullSecrets" "nodeSelector" "tolerations" "priorityClassName" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end }}

{{- define "trandb.securityContext" -}}
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
{{- end }}

{{/* Settings of all containers with TranDB's image. */}}
{{- define "trandb.container" -}}
image: {{ required "image is missing: push the image to a registry, and add --set image=REPOSITORY:TAG" .Values.image | quote }}
imagePullPolicy: {{ .Values.imagePullPolicy }}
terminationMessagePolicy: FallbackToLogsOnError
{{ include "trandb.securityContext" . }}
{{- end }}

{{/* A container that runs the `trandb` command as an administrator. */}}
{{- define "trandb.command" -}}
{{ include "trandb.container" . }}
command: [/trandb]
resources: {{- toYaml .Values.jobResources | nindent 2 }}
env:
  - name: TRANDB_ENDPOINT
    value: {{ include "trandb.scheme" . }}://{{ include "trandb.host" . }}:8080
  {{- include "trandb.secretVariables" (include "trandb.commandSecrets" .) | indent 2 }}
{{- end }}
