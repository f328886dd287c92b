package guarantees

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/troupe-sh/troupe/test/e2e"
)

func verifyWitness(c *cluster) {
	c.eventually("guarantee 5: the witness neither leads nor runs containers", func() error {
		n := without(c.nodes, c.podNodes()...)[0]
		if leader, tasks := c.leader(), e2e.Tasks(n.Host); leader == n || len(tasks) > 0 {
			return fmt.Errorf("%s leads, and the witness runs %v", leader, tasks)
		}
		return nil
	})
}

func scheduleCopies(c *cluster) {
	c.troupe("annotate", "pvc", databaseClaim, "troupe.sh/copy-schedule=@every 5s")
}

func verifyStandby(c *cluster) {
	now := time.Now()
	c.awaitVolumes(c.nodes[0], "has a new standby copy", func(v volume) bool { return v.Status == "Bound" && v.Copied.After(now) })
}

const sleeperPort = 30081

func deploySleeper(c *cluster) {
	c.apply(fmt.Sprintf(`apiVersion: v1
kind: Service
metadata: {name: sleeper}
spec: {type: NodePort, selector: {app: sleeper}, ports: [{port: 8080, nodePort: %d}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: sleeper, annotations: {troupe.sh/scale-to-zero-after: 1s}}
spec: {selector: {matchLabels: {app: sleeper}}, template: {metadata: {labels: {app: sleeper}},
  spec: {containers: [{name: c, image: troupe-test, imagePullPolicy: IfNotPresent, args: [serve]}]}}}`, sleeperPort))
}

// verifyWaking sends one request, without a retry, to the sleeping workload.
func verifyWaking(c *cluster) {
	e2e.WaitOutput(c.t, c.nodes[0].Host, "Sleeping", "get", "deployment", "sleeper")
	client := c.client.HTTP()
	client.Timeout = e2e.Timeout
	if _, err := e2e.GetWith(client, e2e.URL(c.nodes[1].Addr, sleeperPort)); err != nil {
		c.t.Errorf("guarantee 5: a request does not wake the sleeping workload: %v", err)
	}
}

func deployHTTPS(c *cluster) {
	c.troupe("create", "ingress", "shop", "--rule=shop.test/*=web:80,tls")
	c.eventually("the local CA exists", func() error {
		out, stderr, _ := c.nodes[0].TryTroupe("", "https", "ca")
		if c.localCA = out; !strings.Contains(out, "BEGIN CERTIFICATE") {
			return errors.New(stderr)
		}
		return nil
	})
}

// verifyHTTPS checks that every node serves the existing site and a new one, with certificates of the original CA.
func verifyHTTPS(c *cluster) {
	fresh := fmt.Sprint("site-", len(c.steps))
	c.troupe("create", "ingress", fresh, "--rule="+fresh+".test/*=web:80,tls")
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM([]byte(c.localCA))
	for _, n := range c.podNodes() {
		client := &http.Client{Timeout: 5 * time.Second, Transport: &http.Transport{
			TLSClientConfig: &tls.Config{RootCAs: roots}, DisableKeepAlives: true,
			DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
				return c.client.Dial(ctx, network, n.Addr.String()+":443")
			},
		}}
		for _, site := range []string{"shop", fresh} {
			c.eventually(fmt.Sprintf("guarantee 5: %s serves HTTPS", n), func() error {
				_, err := e2e.GetWith(client, "https://"+site+".test/")
				return err
			})
		}
	}
	c.troupe("delete", "ingress", fresh)
}
