{{- /* Refuses an upgrade that would split the cluster, or lock out its clients. Renders nothing. */}}
{{- $name := include "trandb.name" . }}
{{- $secret := include "trandb.credentialsSecret" . }}
{{- $generatesSecret := not (or .Values.credentialsSecret (lookup "v1" "Secret" .Release.Namespace $secret)) }}
{{- $isRolling := eq (include "trandb.updateStrategy" .) "RollingUpdate" }}
{{- $missing := list }}

{{- /* The pods count, not their template: the last upgrade may not have replaced them all. */}}
{{- range until (int (get (include "trandb.installed" . | fromYaml) "trandb/nodes")) }}
{{- with lookup "v1" "Pod" $.Release.Namespace (printf "%s-%d" $name .) }}
{{- $pod := dict }}
{{- range (first .spec.containers).env }}
{{- $_ := set $pod .name true }}
{{- end }}

{{- if not (or $pod.TRANDB_PEER_TLS_CERT $pod.TRANDB_PEER_SECRET_FILE $.Values.allowPlainPeers) }}
{{- $missing = append $missing "allowPlainPeers=true" }}
{{- end }}

{{- /* No client can have a token that does not exist yet. */}}
{{- $isOpen := not (or $pod.TRANDB_TOKENS $pod.TRANDB_TLS_CLIENT_CA $pod.TRANDB_ADMIN_TOKEN_FILE) }}
{{- if and $isOpen $generatesSecret (include "trandb.adminTokenSecret" $) (not $.Values.insecure) }}
{{- $missing = append $missing "insecure=true" }}
{{- end }}

{{- $losesTls := and $pod.TRANDB_PEER_TLS_CERT (not $.Values.tls.peerSecret) }}
{{- $losesSecret := and $pod.TRANDB_PEER_SECRET_FILE (or $.Values.tls.peerSecret $generatesSecret) }}
{{- $fallsBack := and $pod.TRANDB_ALLOW_PLAIN_PEERS $.Values.allowPlainPeers }}
{{- if and $isRolling (or $losesTls $losesSecret) (not $fallsBack) }}
{{- fail (printf "new pods could not reach %s, because tls.peerSecret has changed or the Secret %s is gone: set allowPlainPeers=true in an upgrade before that change, or set updateStrategy=OnDelete and delete all pods together" .metadata.name $secret) }}
{{- end }}
{{- end }}
{{- end }}

{{- with $missing }}
{{- fail (printf "the running pods accept peers or clients without credentials, and new pods would refuse those: upgrade with --wait --set %s, and later without, as CHANGELOG.md describes" (uniq . | join ",")) }}
{{- end }}
