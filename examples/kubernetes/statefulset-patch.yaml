# Adds the hook to a StatefulSet of Redis Cluster or Sentinel data servers. See docs/production.md.
# Adapt the names of the container and the secret. pre-stop.sh lists the other variables.
spec:
  # Time for the sentinels or the other nodes to notice a restarted replica.
  minReadySeconds: 15
  template:
    spec:
      # The hook's TIMEOUT_S of 60, and time for the server to save its data.
      terminationGracePeriodSeconds: 90
      containers:
        - name: redis
          env:
            - name: REDISCLI_AUTH
              valueFrom:
                secretKeyRef: { name: redis, key: password }
            # Sentinel only. Without SENTINEL_HOST, the hook uses a sentinel in this pod.
            # - { name: SENTINEL_HOST, value: sentinel-0.sentinel }
            # - { name: SENTINEL_SERVICE, value: mymaster }
            # - name: SENTINEL_AUTH
            #   valueFrom:
            #     secretKeyRef: { name: redis, key: sentinel-password }
          lifecycle:
            preStop:
              exec:
                command: [sh, /hooks/pre-stop.sh]
          # The next pod stops only once this one has synchronized with its primary.
          readinessProbe:
            exec:
              command:
                - sh
                - -c
                - redis-cli $REDIS_OPTIONS INFO replication | grep -Eq 'role:master|master_link_status:up'
          volumeMounts:
            - { name: hooks, mountPath: /hooks }
        # A sentinel in the same pod must outlive the data server, because the hook needs it.
        # With TLS, set REDIS_OPTIONS in this container too.
        # - name: sentinel
        #   lifecycle:
        #     preStop:
        #       exec:
        #         command: [sh, -c, "while redis-cli $REDIS_OPTIONS PING; do sleep 1; done"]
      volumes:
        - name: hooks
          configMap: { name: redis-hooks }
