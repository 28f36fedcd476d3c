# A three-node cluster. It needs the Secret `sunstar`: see docs/install.md.
apiVersion: v1
kind: Service
metadata:
  name: sunstar-nodes
spec:
  clusterIP: None
  # Nodes become ready only after they have found each other.
  publishNotReadyAddresses: true
  selector: {app.kubernetes.io/name: sunstar}
  ports:
    - {name: client, port: 7400}
    - {name: peer, port: 7401}
    - {name: admin, port: 7402}
    - {name: redis, port: 6379}
    - {name: redis-cluster, port: 7403}
---
apiVersion: v1
kind: Service
metadata:
  name: sunstar
spec:
  selector: {app.kubernetes.io/name: sunstar}
  ports:
    - {name: client, port: 7400}
    - {name: admin, port: 7402}
    - {name: redis, port: 6379}
    - {name: redis-cluster, port: 7403}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: sunstar
spec:
  maxUnavailable: 1
  selector:
    matchLabels: {app.kubernetes.io/name: sunstar}
---
# Only the nodes need the peer port.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: sunstar
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: sunstar}
  policyTypes: [Ingress]
  ingress:
    - ports: [{port: 6379}, {port: 7400}, {port: 7402}, {port: 7403}]
    - ports: [{port: 7401}]
      from:
        - podSelector:
            matchLabels: {app.kubernetes.io/name: sunstar}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: sunstar
spec:
  serviceName: sunstar-nodes
  replicas: 3
  # No pod is ready without the others, so an ordered start would never get past the first.
  podManagementPolicy: Parallel
  # A restarted node is ready once it has caught up. This gives it time to take its leaderships back.
  minReadySeconds: 30
  selector:
    matchLabels: {app.kubernetes.io/name: sunstar}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sunstar}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {app.kubernetes.io/name: sunstar}
      # A preference, so that the pods also run where workers have no zones.
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: sunstar}
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: sunstar
          image: sunstar:0.1.8
          # Pod sunstar-0 is node n1. The first three pods form the cluster, and later ones join it.
          command:
            - sh
            - -ec
            - |
              ordinal=${POD_NAME##*-}
              addresses() {
                host=sunstar-$1.sunstar-nodes.$POD_NAMESPACE.svc
                echo "$host:7401/$host:7400"
              }
              if [ "$ordinal" -lt 3 ]; then
                set -- --groups 6 --initial-nodes "n1=$(addresses 0),n2=$(addresses 1),n3=$(addresses 2)"
              else
                set -- --join "sunstar.$POD_NAMESPACE.svc:7402" --join-as "$(addresses "$ordinal")"
              fi
              exec sunstar start --node-id "n$((ordinal + 1))" "$@"
          envFrom:
            # Create it once the cluster runs, so that pods with lost volumes found no other: see docs/install.md.
            - configMapRef: {name: sunstar-founded, optional: true}
            # The object store's credentials for scheduled backups, such as AWS_ACCESS_KEY_ID.
            - secretRef: {name: sunstar-backup, optional: true}
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
            # Kubernetes 1.35 and later copy this label from the worker. Without it the node has no zone.
            - name: SUNSTAR_NODE_ZONE
              valueFrom: {fieldRef: {fieldPath: "metadata.labels['topology.kubernetes.io/zone']"}}
            - name: SUNSTAR_PASSWORD
              valueFrom: {secretKeyRef: {name: sunstar, key: password}}
            - {name: SUNSTAR_NETWORK_CLIENT_ADDR, value: "0.0.0.0:7400"}
            - {name: SUNSTAR_NETWORK_PEER_ADDR, value: "0.0.0.0:7401"}
            # Keep keys together until spreading pays, which --groups would turn off.
            - {name: SUNSTAR_CLUSTER_AUTO_PLACEMENT, value: "true"}
            - {name: SUNSTAR_RESP_PLAIN_ADDR, value: "0.0.0.0:6379"}
            # Cluster clients are redirected to the pods' names, which resolve only inside Kubernetes.
            - {name: SUNSTAR_RESP_ADDR, value: "0.0.0.0:7403"}
            - {name: SUNSTAR_RESP_FORWARD, value: "false"}
          ports:
            - {name: client, containerPort: 7400}
            - {name: peer, containerPort: 7401}
            - {name: admin, containerPort: 7402}
            - {name: redis, containerPort: 6379}
            - {name: redis-cluster, containerPort: 7403}
          # A node runs one core for each whole CPU, and keeps data in half of the memory.
          resources:
            limits: {cpu: "2", memory: 4Gi}
          # /livez answers during recovery and without peers. Only a joining node opens its port late.
          # The probes stay plain HTTP with TLS, also with client certificates.
          startupProbe:
            httpGet: {path: /livez, port: admin}
            periodSeconds: 2
            failureThreshold: 150
          livenessProbe:
            httpGet: {path: /livez, port: admin}
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: {path: /readyz, port: admin}
            periodSeconds: 5
            timeoutSeconds: 5
          # A stopping node closes its ports at once, but the Service takes a moment to stop sending clients to it.
          lifecycle:
            preStop:
              exec: {command: [sleep, "5"]}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            # For io_uring in place of epoll, once the profile is on every worker: see docs/install.md.
            # seccompProfile: {type: Localhost, localhostProfile: sunstar/seccomp.json}
          volumeMounts:
            - {name: data, mountPath: /var/lib/sunstar}
            - {name: tmp, mountPath: /tmp}
      volumes:
        # Backups and exports spool there, and the root file system is read-only.
        - {name: tmp, emptyDir: {}}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        resources:
          requests: {storage: 10Gi}
