---
# Gives each pod its name. Pods must find each other before they can become ready.
apiVersion: v1
kind: Service
metadata:
  name: "<name>-peers"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { <labels>, app.kubernetes.io/component: node }
  ports:
    - { name: rpc, port: <port>, targetPort: rpc }
    - { name: metrics, port: <metrics_port>, targetPort: metrics }
---
# For clients. It leads to the pods that are ready.
apiVersion: v1
kind: Service
metadata:
  name: "<name>"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  selector: { <labels>, app.kubernetes.io/component: node }
  ports:
    - { name: rpc, port: <port>, targetPort: rpc }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: "<name>"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { <labels>, app.kubernetes.io/component: node }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: "<name>"
  namespace: "<namespace>"
  labels: { <labels> }
spec:
  # To change this, generate the manifests again: the peers and the certificate depend on it.
  replicas: <nodes>
  serviceName: "<name>-peers"
  # No pod is ready without a quorum, so an ordered start would never get past the first one.
  podManagementPolicy: Parallel
  minReadySeconds: 5
  selector:
    matchLabels: { <labels>, app.kubernetes.io/component: node }
  template:
    metadata:
      labels: { <labels>, app.kubernetes.io/component: node }
    spec:
      <pod>
      # A rollout stops a pod even while another is down. The node then serves on until the others are a quorum without
      # it, for up to a week.
      terminationGracePeriodSeconds: 604800
      topologySpreadConstraints:
        - topologyKey: kubernetes.io/hostname
          maxSkew: 1
          whenUnsatisfiable: DoNotSchedule
          nodeTaintsPolicy: Honor
          # With fewer machines than this, none gets a second pod.
          minDomains: <machines>
          labelSelector:
            matchLabels: { <labels>, app.kubernetes.io/component: node }
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: { <labels>, app.kubernetes.io/component: node }
      containers:
        - name: node
          args: [serve]
          <container>
          env:
            # A new node takes the id of the entry with its host name.
            - { name: <prefix>_PEERS, value: "<peers>" }
            - { name: <prefix>_LISTEN, value: "0.0.0.0:<port>" }
            - { name: <prefix>_METRICS_LISTEN, value: "0.0.0.0:<metrics_port>" }
            - { name: <prefix>_DATA, value: /var/lib/<program>/data }
            - { name: <prefix>_CA, value: /tls/ca.crt }
            - { name: <prefix>_CERT, value: /tls/tls.crt }
            - { name: <prefix>_KEY, value: /tls/tls.key }
            - { name: <prefix>_KEEP_QUORUM, value: "true" }
            <tokens_variable>
            # For the commands of `kubectl exec`.
            - { name: <prefix>_ENDPOINTS, value: "<endpoints>" }
          ports:
            - { name: rpc, containerPort: <port> }
            - { name: metrics, containerPort: <metrics_port> }
          # Opening a large state may take up to an hour.
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
            failureThreshold: 1800
            terminationGracePeriodSeconds: 30
          # Does not depend on the quorum, which no restart would bring back.
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
            failureThreshold: 6
            terminationGracePeriodSeconds: 30
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 2
            timeoutSeconds: 2
          # Keeps serving until the Service has stopped sending new connections.
          lifecycle:
            preStop:
              sleep: { seconds: 3 }
          volumeMounts:
            - { name: data, mountPath: /var/lib/<program> }
            - { name: tls, mountPath: /tls, readOnly: true }
            - { name: tmp, mountPath: /tmp }
            <tokens_mount>
      volumes:
        # 288 is the mode 0440.
        - { name: tls, secret: { secretName: "<name>-node-tls", defaultMode: 288 } }
        - { name: tmp, emptyDir: {} }
        <tokens_volume>
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        <data_claim>
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: "<name>-backups"
  namespace: "<namespace>"
  labels: { <labels>, app.kubernetes.io/component: backup }
spec:
  <backup_claim>
