//go:build integration && long

package observability_test

import (
	"fmt"
	"regexp"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// leaky allocates 5 MiB a second, up to 1.5 GiB. The lab's nodes share one host, so memory fills up on
// all of them, but only one has this pod.
const leaky = `apiVersion: v1
kind: Pod
metadata: {name: leaky}
spec:
  nodeName: m2
  terminationGracePeriodSeconds: 0
  containers:
  - name: c
    image: troupe-test
    imagePullPolicy: IfNotPresent
    command: [sh, -c, "for i in $(seq 300); do dd if=/dev/zero bs=1M count=5 >>/leak/all; sleep 1; done; sleep 1000"]
    volumeMounts: [{name: leak, mountPath: /leak}]
  volumes: [{name: leak, emptyDir: {medium: Memory}}]
`

// The forecast needs 90 seconds of measurements.
func TestTheDashboardForecastsWhichNodeRunsOutOfMemory(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 3, 0) // three servers (m1, m2, m3) and no workers
	m1 := c.Hosts[0]
	for _, h := range c.Hosts {
		h.LoadImages("troupe-test")
	}
	m1.TroupeIn(leaky+"---\n"+e2e.WebManifest(6, "troupe-test"), "apply", "-f", "-")
	lab.Eventually(t, 5*time.Minute, "the page says it", func() error {
		page, err := m1.Client().CoreV1().RESTClient().Get().AbsPath("/dashboard/").DoRaw(t.Context())
		if err != nil {
			return err
		}
		text := regexp.MustCompile(`(<[^>]*>|\s)+`).ReplaceAllString(string(page), " ")
		if !regexp.MustCompile(`full in about [^;]*; pod leaky in default grew by`).MatchString(text) {
			return fmt.Errorf("%.2000s", text)
		}
		return nil
	})
}
