# A cluster of three nodes. docs/operating/containers.md explains these steps:
#
#   sinew realm new plant --dir secrets --at sinew-0.sinew-nodes,sinew-1.sinew-nodes,sinew-2.sinew-nodes --server tls://127.0.0.1:4400
#   kubectl create secret generic sinew-join --from-file=secrets/join
#   kubectl apply -f sinew.yaml
#
# Once the realm has a stream, set SINEW_STORE_EXPECTED below, and write a new join file. With the first join file, a pod
# that has an empty volume and reaches nobody becomes ready, and a rollout goes on to delete the other replicas.
#
#   kubectl port-forward service/sinew 4400 &
#   sinew invite --dir secrets
#   kubectl create secret generic sinew-join --from-file=secrets/join --dry-run=client -o yaml | kubectl apply -f -
#
# Programs in Kubernetes connect to the Service `sinew`, with an identity from `sinew grant NAME --at sinew`.
#
# The image is made with `docker build -t REGISTRY/sinew .` in the root of the repository; put its name below.
apiVersion: v1
kind: Service
metadata:
  name: sinew
  labels: { app: sinew }
spec:
  selector: { app: sinew }
  ports:
    - { name: quic, port: 4400, protocol: UDP }
    - { name: tls, port: 4400, protocol: TCP }
---
# Gives each node its name. Nodes have to find each other before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: sinew-nodes
  labels: { app: sinew }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: sinew }
  ports:
    - { name: mesh-quic, port: 4500, protocol: UDP }
    - { name: mesh-tcp, port: 4500, protocol: TCP }
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sinew
  labels: { app: sinew }
spec:
  serviceName: sinew-nodes
  replicas: 3
  # All begin at once. One after the other works too: the first is ready alone after 10 s.
  podManagementPolicy: Parallel
  selector:
    matchLabels: { app: sinew }
  template:
    metadata:
      labels: { app: sinew }
    spec:
      # Nodes need nothing of Kubernetes, and its variables are named like settings of a node.
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Each pod holds a replica of the store, and a host with two of them would take the majority with it.
      # To try this on fewer than three hosts, remove `affinity`.
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: { app: sinew }
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        # The default would open the identity to the group at each restart, and the node would refuse it.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: sinew
          image: sinew
          args:
            - up
            - --set=join_file=/secrets/join
            - --listen=quic://0.0.0.0:4400
            - --listen=tls://0.0.0.0:4400
            - --listen=unix:///data/sinew.sock
            - --mesh=/ip4/0.0.0.0/udp/4500/quic-v1
            - --mesh=/ip4/0.0.0.0/tcp/4500
            - --admin=0.0.0.0:4600
          env:
            # For `sinew peers` and the dashboard from elsewhere than the node's own container. Without the secret each node makes a
            # token of its own: kubectl create secret generic sinew --from-literal=admin-token=...
            - name: SINEW_ADMIN_TOKEN
              valueFrom:
                secretKeyRef: { name: sinew, key: admin-token, optional: true }
            # Once the realm has a stream, and with a new join file: a pod that starts with an empty volume then waits for the store.
            # - { name: SINEW_STORE_EXPECTED, value: "true" }
          ports:
            - { name: quic, containerPort: 4400, protocol: UDP }
            - { name: tls, containerPort: 4400, protocol: TCP }
            - { name: mesh-quic, containerPort: 4500, protocol: UDP }
            - { name: mesh-tcp, containerPort: 4500, protocol: TCP }
            - { name: admin, containerPort: 4600, protocol: TCP }
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
          resources:
            requests: { cpu: 250m, memory: 512Mi }
            # Queues and caches are sized by it.
            limits: { memory: 1Gi }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: join, mountPath: /secrets, readOnly: true }
      volumes:
        - name: join
          secret: { secretName: sinew-join, defaultMode: 0440 }
  # The identity, so that a node that comes back is the node it was, and all streams. 1 GiB of it stays free.
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: { storage: 10Gi }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sinew
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { app: sinew }
