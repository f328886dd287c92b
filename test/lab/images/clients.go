package main

import (
	"path/filepath"

	v1 "github.com/google/go-containerregistry/pkg/v1"
)

// clients returns the images of test/long/clients, with the installations in dir.
func clients(dir string) []image {
	path := searchPath + ":/opt/python/bin"
	return []image{{
		name: "python-clients", tags: []string{"python-clients:1"}, base: "debian",
		packages: []string{"libc6"}, // conda-forge's programs also load libdl, libpthread and libutil
		copied:   map[string]string{"opt/python": filepath.Join(dir, "python")},
		config:   v1.Config{Env: []string{path, "LANG=C.UTF-8"}},
	}, {
		name: "spark", tags: []string{"spark:3.4"}, base: "python-clients",
		copied: map[string]string{"opt/java": filepath.Join(dir, "java"), "opt/spark": filepath.Join(dir, "spark")},
		files:  map[string]string{"opt/entrypoint": sparkEntrypoint, "opt/squares.py": sparkApplication},
		config: v1.Config{
			Env:        []string{path, "JAVA_HOME=/opt/java/lib/jvm", "SPARK_HOME=/opt/spark"},
			Entrypoint: []string{"/opt/entrypoint"}, WorkingDir: "/tmp",
		},
	}}
}

// sparkEntrypoint starts a driver or an executor from the arguments and variables that Spark puts in its pods.
// conda-forge's package has no script for that.
const sparkEntrypoint = `#!/bin/bash -eu
if [ "$1" = driver ]; then
	exec "$SPARK_HOME/bin/spark-submit" --deploy-mode client --conf "spark.driver.bindAddress=$SPARK_DRIVER_BIND_ADDRESS" "${@:2}"
fi
options=()
for name in "${!SPARK_JAVA_OPT_@}"; do options+=("${!name}"); done
exec "$JAVA_HOME/bin/java" "${options[@]}" "-Xmx$SPARK_EXECUTOR_MEMORY" -cp "$SPARK_CONF_DIR:$SPARK_HOME/jars/*" \
	org.apache.spark.scheduler.cluster.k8s.KubernetesExecutorBackend \
	--app-id "$SPARK_APPLICATION_ID" --driver-url "$SPARK_DRIVER_URL" --resourceProfileId "$SPARK_RESOURCE_PROFILE_ID" \
	--executor-id "$SPARK_EXECUTOR_ID" --cores "$SPARK_EXECUTOR_CORES" \
	--podName "$SPARK_EXECUTOR_POD_NAME" --hostname "$SPARK_EXECUTOR_POD_IP"
`

// sparkApplication prints the sum of the squares below 100, and the pod that computed them.
const sparkApplication = `import socket
from pyspark import SparkContext

with SparkContext() as spark:
    squares = spark.parallelize(range(100), 2).map(lambda n: (socket.gethostname(), n * n))
    for pod, total in squares.reduceByKey(lambda a, b: a + b).collect():
        print("sum", total, "from", pod)
`
