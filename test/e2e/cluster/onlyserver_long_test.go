//go:build integration && long

package cluster_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The remaining server has joined, so its pod CIDR is not the first one, which is free again.
func TestTheOnlyServersNodeComesBack(t *testing.T) {
	t.Parallel()
	c := e2e.StartCluster(t, 2, 0)
	first, server := c.Hosts[0], c.Hosts[1]
	first.Troupe("leave", "--data-dir", first.Data, "--run-dir", first.Run)
	lab.Eventually(t, e2e.Timeout, "one server votes", func() error { return c.Voters(server, 1) })
	server.LoadImages("troupe-test")
	checkCanary := e2e.StartCanary(t, server)
	nodes := server.Client().CoreV1().Nodes()
	server.Troupe("taint", "node", server.Name, "dedicated=servers:NoSchedule")
	server.Troupe("label", "node", server.Name, "disk=ssd")
	deleted := must.Get(nodes.Get(t.Context(), server.Name, metav1.GetOptions{}))(t)

	must.Succeed(t, nodes.Delete(t.Context(), server.Name, metav1.DeleteOptions{}))
	lab.Eventually(t, e2e.Timeout, "the Node exists again", func() error {
		node, err := nodes.Get(t.Context(), server.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if node.UID == deleted.UID {
			return errors.New("it is still the deleted one")
		}
		if node.Spec.PodCIDR != deleted.Spec.PodCIDR {
			t.Errorf("got the pod CIDR %s, want %s", node.Spec.PodCIDR, deleted.Spec.PodCIDR)
		}
		tainted := slices.ContainsFunc(node.Spec.Taints, func(t corev1.Taint) bool { return t.Key == "dedicated" })
		if !tainted || node.Labels["disk"] != "ssd" {
			t.Errorf("got the labels %v and the taints %v, want those of the deleted Node", node.Labels, node.Spec.Taints)
		}
		return nil
	})
	server.Troupe("wait", "node", server.Name, "--for=condition=Ready", "--timeout=3m")
	checkCanary(t)
	if log := must.Get(os.ReadFile(filepath.Join(server.Data, "trouped.log")))(t); strings.Contains(string(log), "--purge") {
		t.Error("the log advises a purge")
	}
}

func TestOneServerRemainsWhenAllNodesAreDeleted(t *testing.T) {
	t.Parallel()
	for _, servers := range []int{2, 3} {
		t.Run(fmt.Sprint(servers, " servers"), func(t *testing.T) {
			t.Parallel()
			c := e2e.StartCluster(t, servers, 0)
			lab.Eventually(t, e2e.Timeout, "one server votes, has its Node and accepts writes", func() error {
				for _, h := range c.Hosts {
					_, _, code := h.TryTroupe("", "label", "node", h.Name, "remains=true", "--overwrite", "--request-timeout=3s")
					if code != 0 {
						continue
					}
					if err := c.Voters(h, 1); err != nil {
						// A leader steps down when its Node is deleted, which can interrupt the request.
						return errors.Join(err, h.Client().CoreV1().Nodes().DeleteCollection(t.Context(), metav1.DeleteOptions{}, metav1.ListOptions{}))
					}
					return nil
				}
				return errors.New("no server can update its Node")
			})
		})
	}
}
