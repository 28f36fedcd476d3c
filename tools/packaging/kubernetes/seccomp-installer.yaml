# Copies the seccomp profile from the ConfigMap `sunstar-seccomp` to every Kubernetes node.
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: sunstar-seccomp
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: sunstar-seccomp}
  template:
    metadata:
      labels: {app.kubernetes.io/name: sunstar-seccomp}
    spec:
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 1
      tolerations: [{operator: Exists}]
      containers:
        - name: install
          image: debian:bookworm-slim
          command: [sh, -ec, "cp /profile/seccomp.json /host/new; mv /host/new /host/seccomp.json; exec sleep infinity"]
          resources:
            requests: {cpu: 1m, memory: 8Mi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
            seccompProfile: {type: RuntimeDefault}
          volumeMounts:
            - {name: profile, mountPath: /profile}
            - {name: host, mountPath: /host}
      volumes:
        - name: profile
          configMap: {name: sunstar-seccomp}
        - name: host
          hostPath: {path: /var/lib/kubelet/seccomp/sunstar, type: DirectoryOrCreate}
