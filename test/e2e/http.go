package e2e

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/test/lab"
)

// Get requests a URL from the host and returns the body. Any status but 200 is an error.
func Get(h *lab.Host, url string) (string, error) { return GetWith(h.HTTP(), url) }

// GetWith is [Get] with another client.
func GetWith(client *http.Client, url string) (string, error) {
	r, err := client.Get(url)
	if err != nil {
		return "", err
	}
	defer r.Body.Close()
	body, err := io.ReadAll(r.Body)
	if err == nil && r.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s: %s: %.200s", url, r.Status, body)
	}
	return string(body), err
}

// WaitHTTP returns the body once [Get] succeeds.
func WaitHTTP(t *testing.T, h *lab.Host, url string) (body string) {
	t.Helper()
	lab.Eventually(t, Timeout, url+" responds", func() (err error) {
		body, err = Get(h, url)
		return err
	})
	return body
}

// Backend requests a URL and returns the name of the troupe-test pod that responded.
func Backend(h *lab.Host, url string) (string, error) {
	body, err := Get(h, url)
	if err != nil {
		return "", err
	}
	for line := range strings.Lines(body) {
		if pod, ok := strings.CutPrefix(line, "host: "); ok {
			return strings.TrimSuffix(pod, "\n"), nil
		}
	}
	return "", fmt.Errorf("the response is not from troupe-test: %s", body)
}

// WaitRoundRobin waits until consecutive connections from the host reach that many pods,
// each exactly twice.
func WaitRoundRobin(t *testing.T, h *lab.Host, url string, pods int) {
	t.Helper()
	lab.Eventually(t, Timeout, h.Name+" reaches all pods in turn", func() error {
		by := map[string]int{}
		for range 2 * pods {
			pod, err := Backend(h, url)
			if err != nil {
				return err
			}
			by[pod]++
		}
		for _, n := range by {
			if n != 2 || len(by) != pods {
				return fmt.Errorf("%v", by)
			}
		}
		return nil
	})
}

// DeployWeb applies a [WebManifest] and returns the URL of its Service once it responds.
func DeployWeb(t *testing.T, h *lab.Host, replicas int) string {
	t.Helper()
	h.TroupeIn(WebManifest(replicas, "troupe-test"), "apply", "-f", "-")
	h.Troupe("rollout", "status", "deployment", "web", "--timeout=3m")
	s, err := h.Client().CoreV1().Services(h.Namespace).Get(t.Context(), "web", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	url := "http://" + s.Spec.ClusterIP + "/"
	WaitHTTP(t, h, url)
	return url
}
