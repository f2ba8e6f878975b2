{{- /* Refuses values that contradict each other or the installed release. Renders nothing. */}}
{{- $nodes := int .Values.nodes }}
{{- if lt $nodes (int .Values.replicasPerShard) }}
{{- fail "nodes is less than replicasPerShard: each replica needs a node of its own" }}
{{- end }}
{{- if and .Values.tls.clientSecret (not .Values.tls.serverSecret) }}
{{- fail "tls.clientSecret needs HTTPS: set tls.serverSecret, too" }}
{{- end }}
{{- if and .Values.tls.peerName (not .Values.tls.peerSecret) }}
{{- fail "tls.peerName needs TLS between the nodes: set tls.peerSecret, too" }}
{{- end }}

{{- with $installed := include "trandb.installed" . | fromYaml }}
{{- $founding := int (include "trandb.foundingShards" $) }}
{{- $doubled := list }}
{{- range list 1 2 4 8 16 32 64 128 256 512 1024 }}
{{- $doubled = append $doubled (int (mul . $founding)) }}
{{- end }}
{{- if not (has (int (include "trandb.shards" $)) $doubled) }}
{{- fail (printf "shards began at %d, and can only be doubled: %d, %d and so on" $founding (mul 2 $founding) (mul 4 $founding)) }}
{{- end }}
{{- if and (not $.Values.shrinkHook.enabled) (lt (int (get $installed "trandb/shards")) (int $.Values.shards)) }}
{{- fail "a hook changes shards: set shrinkHook.enabled" }}
{{- end }}
{{- if and (not $.Values.shrinkHook.enabled) (ne (int (get $installed "trandb/replicasPerShard")) (int $.Values.replicasPerShard)) }}
{{- fail "a hook changes replicasPerShard: set shrinkHook.enabled" }}
{{- end }}
{{- range untilStep (int (get $installed "trandb/nodes")) $nodes 1 }}
{{- $claim := printf "data-%s-%d" (include "trandb.name" $) . }}
{{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim }}
{{- fail (printf "a removed node cannot join with its old volume: if `trandb cluster members` does not list the node, run `kubectl -n %s delete pvc %s`" $.Release.Namespace $claim) }}
{{- end }}
{{- end }}

{{- /* Kubernetes replaces the highest pod first, even while a lower one is broken. */}}
{{- if eq (include "trandb.updateStrategy" $) "RollingUpdate" }}
{{- $broken := "" }}
{{- range until (int (min $nodes (get $installed "trandb/nodes"))) }}
{{- $pod := printf "%s-%d" (include "trandb.name" $) . }}
{{- $isReady := false }}
{{- range lookup "v1" "Pod" $.Release.Namespace $pod | dig "status" "conditions" list }}
{{- $isReady = or $isReady (and (eq .type "Ready") (eq .status "True")) }}
{{- end }}
{{- if not $isReady }}
{{- $broken = $pod }}
{{- else if $broken }}
{{- fail (printf "%s is not ready, and an update would also stop %s: wait, or upgrade with --set updateStrategy=OnDelete and delete the pod %s" $broken $pod $broken) }}
{{- end }}
{{- end }}
{{- end }}
{{- end }}
