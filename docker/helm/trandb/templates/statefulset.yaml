{{- $name := include "trandb.name" . }}
{{- $domain := include "trandb.domain" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "trandb.labels" . | nindent 4 }}
  # The next upgrade compares its values with these.
  annotations:
    trandb/nodes: {{ quote .Values.nodes }}
    trandb/replicasPerShard: {{ quote .Values.replicasPerShard }}
    trandb/shards: {{ include "trandb.shards" . | quote }}
    trandb/foundingShards: {{ include "trandb.foundingShards" . | quote }}
spec:
  replicas: {{ .Values.nodes }}
  serviceName: {{ $name }}-nodes
  # No pod is ready without a majority, so all start together. An update still takes one at a time.
  podManagementPolicy: Parallel
  updateStrategy:
    type: {{ include "trandb.updateStrategy" . }}
  minReadySeconds: 10
  # With `whenScaled: Delete`, `kubectl scale --replicas=0` would destroy the database.
  persistentVolumeClaimRetentionPolicy:
    whenDeleted: Retain
    whenScaled: Retain
  selector:
    matchLabels: {{- include "trandb.nodeSelector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "trandb.nodeSelector" . | nindent 8 }}
      annotations: {{- toYaml .Values.podAnnotations | nindent 8 }}
    spec:
      {{- include "trandb.pod" . | nindent 6 }}
      # After the delay, requests have 8 s to finish, and leaderships 8 s to move.
      terminationGracePeriodSeconds: {{ add .Values.drainDelaySeconds 25 }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ .Values.spread.zones }}
          labelSelector:
            matchLabels: {{- include "trandb.nodeSelector" . | nindent 14 }}
      {{- if .Values.spread.onePodPerHost }}
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "trandb.nodeSelector" . | nindent 18 }}
      {{- end }}
      containers:
        - name: trandb
          {{- include "trandb.container" . | nindent 10 }}
          env:
            - name: TRANDB_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            # Kubernetes 1.35 and later copy this label from the host. Otherwise the zone is empty.
            - name: TRANDB_ZONE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.labels['topology.kubernetes.io/zone']
            - name: TRANDB_ADVERTISE
              value: $(TRANDB_NAME).{{ $domain }}:8080
            {{- range $variable, $port := dict "TRANDB_LISTEN" 8080 "TRANDB_PEER_LISTEN" 8081 }}
            {{- if not (hasKey ($.Values.env | default dict) $variable) }}
            - name: {{ $variable }}
              value: "{{ include "trandb.listenAddress" $ }}:{{ $port }}"
            {{- end }}
            {{- end }}
            - name: TRANDB_PEER_ADVERTISE
              value: $(TRANDB_NAME).{{ $domain }}:8081
            # The first three pods found the cluster, and the others join them. Scaling thus restarts no pod.
            - name: TRANDB_PEERS
              value: {{ $name }}-0.{{ $domain }}:8081,{{ $name }}-1.{{ $domain }}:8081,{{ $name }}-2.{{ $domain }}:8081
            - name: TRANDB_BOOTSTRAP_EXPECT
              value: "3"
            - name: TRANDB_REPLICAS
              value: {{ quote .Values.replicasPerShard }}
            {{- /* Without the variable a node accepts the shards of its volume, which the chart may not know. */}}
            {{- with .Values.shards }}
            - name: TRANDB_SHARDS
              value: {{ quote . }}
            {{- end }}
            {{- with .Values.partitions }}
            - name: TRANDB_PARTITION
              value: {{ join "," . | quote }}
            {{- end }}
            - name: TRANDB_DATA_DIR
              value: /data
            - name: TRANDB_FSYNC
              value: {{ .Values.fsync }}
            - name: TRANDB_DRAIN_DELAY
              value: {{ .Values.drainDelaySeconds }}s
            {{- include "trandb.secretVariables" (include "trandb.serverSecrets" .) | indent 12 }}
            {{- with .Values.tls.peerName }}
            - name: TRANDB_PEER_TLS_NAME
              value: {{ quote . }}
            {{- end }}
            {{- if .Values.allowPlainPeers }}
            - name: TRANDB_ALLOW_PLAIN_PEERS
              value: "true"
            {{- end }}
            {{- $env := .Values.env | default dict }}
            {{- if .Values.insecure }}
            {{- $env = merge (dict) $env (dict "TRANDB_INSECURE" true "TRANDB_ALLOWED_HOSTS" "*") }}
            {{- end }}
            {{- range $variable, $value := $env }}
            - name: {{ quote $variable }}
              {{- /* Helm would write a large number with an exponent. */}}
              value: {{ kindIs "float64" $value | ternary (toJson $value) $value | quote }}
            {{- end }}
          ports:
            - {name: client, containerPort: 8080}
            - {name: peer, containerPort: 8081}
          # The probes answer in plain HTTP, even with TLS.
          # The port opens when the data is loaded.
          startupProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: {{ mul 30 (.Values.startupMinutes | default 30) }}
          # A restart does not bring a majority back, so liveness does not depend on one.
          livenessProbe:
            httpGet: {path: /livez, port: client}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # An election is shorter than three failures.
          readinessProbe:
            httpGet: {path: /readyz, port: client}
            periodSeconds: 3
            timeoutSeconds: 2
            failureThreshold: 3
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /data}
            - {name: secrets, mountPath: /secrets, readOnly: true}
      volumes:
        {{- include "trandb.secretVolume" (include "trandb.serverSecrets" .) | nindent 8 }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ quote .Values.storage.size }}
