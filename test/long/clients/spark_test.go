//go:build integration

package clients_test

import (
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// TestSpark submits an application in cluster mode. spark-submit uses the kubeconfig to create the driver's pod, and the
// driver uses its service account to create and delete an executor.
func TestSpark(t *testing.T) {
	t.Parallel()
	h := startWithLargeImage(t, "spark")
	h.Troupe("create", "serviceaccount", "spark")
	h.Troupe("create", "role", "spark", "--verb=create,get,list,watch,patch,delete,deletecollection", "--resource=pods,services,configmaps,persistentvolumeclaims")
	h.Troupe("create", "rolebinding", "spark", "--role=spark", "--serviceaccount=default:spark")
	config, err := clientcmd.BuildConfigFromFlags("", e2e.Kubeconfig(t, h))
	must.Succeed(t, err)

	args := []string{"--master", "k8s://" + config.Host, "--deploy-mode", "cluster", "--name", "squares"}
	for _, setting := range []string{
		"spark.kubernetes.container.image=spark:3.4",
		"spark.kubernetes.authenticate.driver.serviceAccountName=spark",
		"spark.kubernetes.driver.pod.name=driver",
		"spark.executor.instances=1",
		// Both pods must fit on a small node.
		"spark.kubernetes.driver.request.cores=100m",
		"spark.kubernetes.executor.request.cores=100m",
		"spark.driver.memory=512m",
		"spark.executor.memory=512m",
	} {
		args = append(args, "--conf", setting)
	}
	env := []string{"SPARK_HOME=" + installed(t, "spark"), "JAVA_HOME=" + installed(t, "java/lib/jvm")}
	runClient(t, h, env, installed(t, "spark/bin/spark-submit"), append(args, "local:///opt/squares.py")...)

	// spark-submit watches the driver until it has finished, but its exit code ignores the outcome.
	log := h.Troupe("logs", "driver")
	if phase := e2e.Pod(t, h, "driver").Status.Phase; phase != corev1.PodSucceeded || !strings.Contains(log, "sum 328350 from squares-") {
		t.Fatalf("the driver's phase is %s, want Succeeded with an executor's result in the log:\n%s", phase, log)
	}
	waitForObjects := func(what, kinds, want string) {
		lab.Eventually(t, e2e.Timeout, what, func() error {
			var names []string
			for name := range strings.FieldsSeq(h.Troupe("get", kinds, "-o", "name")) {
				if name != "service/kubernetes" && name != "configmap/kube-root-ca.crt" {
					names = append(names, name)
				}
			}
			if got := strings.Join(names, " "); got != want {
				return fmt.Errorf("%q, want %q", got, want)
			}
			return nil
		})
	}
	waitForObjects("the executor is deleted", "pods", "pod/driver")
	runClient(t, h, env, installed(t, "spark/bin/spark-submit"), "--master", "k8s://"+config.Host, "--kill", "default:driver")
	waitForObjects("the driver is deleted with the objects that it owns", "pods,services,configmaps", "")
}
