//go:build integration && long

package cluster_test

import (
	"context"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/informers"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// The cluster has neither a pod network nor Service rules, as before Cilium is installed.
func TestTheLoopbackAPIPortFailsOver(t *testing.T) {
	t.Parallel()
	c := lab.NewClusterWithoutConsul(t, "--loopback-api-port", "7445", "--service-rules=false")
	c.StartWithCNI(3, 1)
	m1, servers, worker := c.Hosts[0], c.Hosts[:3], c.Hosts[3]
	admin := must.Get(clientcmd.RESTConfigFromKubeConfig([]byte(m1.Troupe("kubeconfig"))))(t)
	admin.ServerName = "" // the certificate must be valid for the URL's host

	t.Run("every node serves the API with the client's permissions", func(t *testing.T) {
		anonymous := rest.AnonymousClientConfig(admin)
		unprivileged := rest.AnonymousClientConfig(admin)
		unprivileged.BearerToken = strings.TrimSpace(m1.Troupe("create", "token", "default"))
		for _, h := range c.Hosts {
			for _, name := range []string{"127.0.0.1", "localhost"} {
				getNode := func(as *rest.Config) error {
					client := loopbackClient(t, h, as, name)
					_, err := client.CoreV1().Nodes().Get(e2e.RequestContext(t), h.Name, metav1.GetOptions{})
					return err
				}
				must.Succeed(t, getNode(admin))
				if err := getNode(unprivileged); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "serviceaccount:default:default") {
					t.Errorf("%s: the ServiceAccount got %v, want Forbidden", h.Name, err)
				}
				if err := getNode(anonymous); !apierrors.IsForbidden(err) && !apierrors.IsUnauthorized(err) {
					t.Errorf("%s: an anonymous client got %v, want a refusal", h.Name, err)
				}
			}
		}
	})

	t.Run("a watch resumes on another server", func(t *testing.T) {
		const beforeClientsPing = 30 * time.Second // client-go gives up a silent connection after 45 seconds
		client := loopbackClient(t, worker, admin, "127.0.0.1")
		factory := informers.NewSharedInformerFactory(client, 0)
		namespaces := factory.Core().V1().Namespaces().Lister()
		factory.Start(t.Context().Done())
		factory.WaitForCacheSync(e2e.RequestContext(t).Done())
		for _, fault := range []struct {
			name         string
			inject, heal func(*lab.Host)
		}{
			{"hung", (*lab.Host).Freeze, (*lab.Host).Thaw},
			{"unplugged", func(h *lab.Host) { c.Net.Cut(h) }, func(*lab.Host) { c.Net.Heal() }},
			{"stopped", func(h *lab.Host) { h.For(t).End() }, func(h *lab.Host) { h.For(t).Up() }},
		} {
			for _, server := range servers {
				e2e.WaitOutput(t, server, "ok", "get", "--raw", "/readyz")
			}
			failing := connectedServer(t, client, servers)
			func() {
				start := time.Now()
				fault.inject(failing)
				defer fault.heal(failing)
				lab.Eventually(t, beforeClientsPing, "the watch leaves the "+fault.name+" server", func() error {
					without(servers, failing)[0].TryTroupe("", "create", "namespace", fault.name, "--request-timeout=3s")
					_, err := namespaces.Get(fault.name)
					return err
				})
				t.Logf("%s was %s: the watch resumed after %s", failing.Name, fault.name, time.Since(start).Round(time.Second))
			}()
		}
	})

	t.Run("a taken port is reported and retried", func(t *testing.T) {
		worker := worker.For(t)
		worker.Down()
		var occupant net.Listener
		must.Succeed(t, worker.In(func() (err error) { occupant, err = net.Listen("tcp4", "127.0.0.1:7445"); return err }))
		defer occupant.Close()
		worker.Up()
		e2e.WaitOutput(t, m1, "choose another with --loopback-api-port", "why", "node", worker.Name)
		occupant.Close()
		client := loopbackClient(t, worker, admin, "127.0.0.1")
		lab.Eventually(t, e2e.Timeout, "the port serves the API", func() error {
			_, err := client.ServerVersion()
			return err
		})
	})
}

// loopbackClient returns a client of h's loopback API port that expects a certificate for name.
func loopbackClient(t *testing.T, h *lab.Host, config *rest.Config, name string) *kubernetes.Clientset {
	t.Helper()
	config = rest.CopyConfig(config)
	config.Host = "https://" + name + ":7445"
	config.Dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
		return h.Dial(ctx, network, "127.0.0.1:7445")
	}
	return must.Get(kubernetes.NewForConfig(config))(t)
}

// connectedServer returns the server at the other end of client's connection, which all its requests share.
func connectedServer(t *testing.T, client *kubernetes.Clientset, servers []*lab.Host) *lab.Host {
	t.Helper()
	response := must.Get(client.RESTClient().(*rest.RESTClient).Client.Get("https://127.0.0.1:7445/version"))(t)
	defer response.Body.Close()
	names := response.TLS.PeerCertificates[0].DNSNames
	return servers[slices.IndexFunc(servers, func(h *lab.Host) bool { return slices.Contains(names, h.Name) })]
}
