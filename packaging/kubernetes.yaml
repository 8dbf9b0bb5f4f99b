# Cluster for Kubernetes 1.28 or later: three members, and two nodes with a copy of each file on both. The image must be
# in a registry of yours, and the two secrets must exist. ssh_host_ed25519_key is the host key for SFTP, tls.crt and
# tls.key are for HTTPS.
#
#     openssl genpkey -algorithm EC -pkeyopt ec_paramgen_curve:P-256 -out cluster.secret
#     openssl rand -hex 32 > secrets.key
#     ssh-keygen -t ed25519 -N "" -f ssh_host_ed25519_key
#     kubectl create secret generic filegrid --from-file=cluster.secret --from-file=secrets.key \
#         --from-file=ssh_host_ed25519_key
#     kubectl create secret tls filegrid-tls --cert=tls.crt --key=tls.key
#     kubectl apply -f packaging/kubernetes.yaml
#     kubectl exec filegrid-0 -- filegridctl node list
#
# FTP is left out: its data connections need ports of their own, which lead to the same node.
apiVersion: v1
kind: Service
metadata:
  name: filegrid-meta
spec:
  clusterIP: None
  # Members find each other before they are ready.
  publishNotReadyAddresses: true
  selector: { app: filegrid-meta }
  ports: [{ name: members, port: 8090 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: filegrid-meta
spec:
  serviceName: filegrid-meta
  replicas: 3
  # Each of them waits for a majority.
  podManagementPolicy: Parallel
  ordinals: { start: 1 }
  selector: { matchLabels: { app: filegrid-meta } }
  template:
    metadata:
      labels: { app: filegrid-meta }
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: filegrid-meta } }
      containers:
        - name: filegrid-meta
          image: filegrid:0.7.0-dev
          command: [/usr/bin/filegrid-meta]
          env:
            - name: FILEGRID_META_ID
              valueFrom: { fieldRef: { fieldPath: "metadata.labels['apps.kubernetes.io/pod-index']" } }
            - name: FILEGRID_META_MEMBERS
              value: >-
                1@filegrid-meta-1.filegrid-meta:8090,
                2@filegrid-meta-2.filegrid-meta:8090,
                3@filegrid-meta-3.filegrid-meta:8090
            - { name: FILEGRID_META_SECRET_FILE, value: /shared/cluster.secret }
            - { name: FILEGRID_META_REPLICAS, value: "2" }
          ports: [{ containerPort: 8090 }, { name: metrics, containerPort: 9101 }]
          # After a crash, a start may recover data for minutes.
          startupProbe: { httpGet: { path: /livez, port: metrics }, periodSeconds: 2, failureThreshold: 900 }
          livenessProbe: { httpGet: { path: /livez, port: metrics }, timeoutSeconds: 10, failureThreshold: 6 }
          readinessProbe: { httpGet: { path: /readyz, port: metrics } }
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: shared, mountPath: /shared }
      volumes:
        - name: shared
          secret: { secretName: filegrid, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 10Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: filegrid-meta
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: filegrid-meta } }
---
# Addresses for other nodes.
apiVersion: v1
kind: Service
metadata:
  name: filegrid-nodes
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { app: filegrid }
  ports: [{ name: relay, port: 8092 }]
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: filegrid
spec:
  serviceName: filegrid-nodes
  replicas: 2
  selector: { matchLabels: { app: filegrid } }
  template:
    metadata:
      labels: { app: filegrid }
    spec:
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        fsGroup: 1000
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
      # Two copies on one host would fail together.
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector: { matchLabels: { app: filegrid } }
      # Covers preStop, twice drain_s for a gap and for running transfers, and 20 seconds to pass on the primaries.
      terminationGracePeriodSeconds: 150
      containers:
        - name: filegrid
          image: filegrid:0.7.0-dev
          env:
            - name: POD
              valueFrom: { fieldRef: { fieldPath: metadata.name } }
            - { name: FILEGRID_RELAY, value: "0.0.0.0:8092" }
            - { name: FILEGRID_RELAY_ADDRESS, value: "$(POD).filegrid-nodes:8092" }
            - name: FILEGRID_METADATA_MEMBERS
              value: >-
                1@filegrid-meta-1.filegrid-meta:8090,
                2@filegrid-meta-2.filegrid-meta:8090,
                3@filegrid-meta-3.filegrid-meta:8090
            - { name: FILEGRID_METADATA_SECRET_FILE, value: /shared/cluster.secret }
            - { name: FILEGRID_SECRETS_KEY, value: /shared/secrets.key }
            - { name: FILEGRID_SFTP_HOST_KEYS, value: /shared/ssh_host_ed25519_key }
            - { name: FILEGRID_TLS_CERTIFICATES, value: /tls/tls.crt }
            - { name: FILEGRID_TLS_KEYS, value: /tls/tls.key }
            - { name: FILEGRID_SFTP_PUBLIC_PORT, value: "22" }
            - { name: FILEGRID_FTP, value: "off" }
            - { name: FILEGRID_FTPS, value: "off" }
          ports: [{ containerPort: 8443 }, { containerPort: 2222 }, { name: metrics, containerPort: 9100 }]
          # A new pod counts for rolling updates and the disruption budget only when its replicas are in sync, which
          # may take a day. The other pods stay in the Service meanwhile.
          startupProbe:
            httpGet: { path: /in-sync, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 10
            failureThreshold: 17280
          livenessProbe: { httpGet: { path: /livez, port: metrics }, timeoutSeconds: 10, failureThreshold: 6 }
          # The second pod is created only after the first is ready, and may have the only replicas in sync.
          readinessProbe: { httpGet: { path: "/readyz?exclude=no-primary", port: metrics }, periodSeconds: 3 }
          lifecycle:
            # Delays the stop while this pod has the last replica in sync. Kubernetes lets no hook refuse a stop.
            preStop:
              exec:
                command: [/usr/bin/filegridctl, node, may-stop, --metrics, "127.0.0.1:9100", --wait, "60"]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: data, mountPath: /data }
            - { name: shared, mountPath: /shared }
            - { name: tls, mountPath: /tls }
      volumes:
        - name: shared
          secret: { secretName: filegrid, defaultMode: 0440 }
        - name: tls
          secret: { secretName: filegrid-tls, defaultMode: 0440 }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        resources: { requests: { storage: 100Gi } }
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: filegrid
spec:
  maxUnavailable: 1
  selector: { matchLabels: { app: filegrid } }
---
# Address for clients.
apiVersion: v1
kind: Service
metadata:
  name: filegrid
spec:
  type: LoadBalancer
  # Keeps the addresses of clients, by which failed logins are limited.
  externalTrafficPolicy: Local
  selector: { app: filegrid }
  ports:
    - { name: https, port: 443, targetPort: 8443 }
    - { name: sftp, port: 22, targetPort: 2222 }
