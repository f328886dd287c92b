//go:build integration && long

package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/runtime/container/suite"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// stackFile knows nothing of Troupe. The app stores each order as a row and a file, and the worker marks the rows as shipped.
const stackFile = `
name: shop
x-app: &app
  image: far.test/app:${TAG}
  init: true
  restart: unless-stopped
  environment: {PGHOST: db, PGUSER: postgres, PGPASSWORD: secret, PGSSLMODE: require, PGCONNECT_TIMEOUT: 5}
  depends_on: {db: {condition: service_healthy}}
services:
  proxy:
    image: far.test/nginx
    restart: unless-stopped
    ports: ["8080:80"]
    volumes: ["./conf.d:/etc/nginx/conf.d:ro"]
    networks: [edge]
    depends_on: [app]
  app:
    <<: *app
    container_name: shop-app
    networks: [default, edge]
    entrypoint: [busybox, httpd, -f, -p, "8000", -h, /srv]
    volumes: ["uploads:/uploads"]
    configs: [{source: orders, target: /srv/cgi-bin/orders}]
  worker:
    <<: *app
    entrypoint: [bash, -c, "while sleep 1; do psql -qc 'update orders set shipped = true where not shipped'; done"]
    healthcheck: {test: "curl -f localhost", interval: 10s} # as inherited from the app's image; it never passes
  db:
    image: far.test/postgres
    restart: unless-stopped
    command: [postgres, -c, ssl=on, -c, ssl_cert_file=/run/secrets/cert, -c, ssl_key_file=/run/secrets/key]
    environment: {POSTGRES_PASSWORD: secret}
    healthcheck: {test: pg_isready -h db -U postgres, interval: 2s, retries: 100}
    volumes: ["db:/var/lib/postgresql/data", "./init.sql:/docker-entrypoint-initdb.d/init.sql:ro"]
    secrets: [cert, {source: key, uid: "999", mode: 0600}]
networks: {edge: {external: true}}
volumes: {db: {}, uploads: {}}
configs: {orders: {file: orders.sh}}
secrets: {cert: {file: server.crt}, key: {file: server.key}}`

// ordersScript stores the order in the query, if any, and prints the image's version, the shipped rows and the files.
const ordersScript = `#!/usr/bin/bash -e
if [ -n "$QUERY_STRING" ]; then
	echo "$QUERY_STRING" >"/uploads/$QUERY_STRING"
	sync "/uploads/$QUERY_STRING" /uploads
	psql -qc "insert into orders values ($QUERY_STRING, false) on conflict do nothing"
fi
rows=$(psql -Atc "select id from orders where shipped order by id")
printf 'Content-Type: text/plain\r\n\r\n'
echo "image $VERSION rows" $rows "files" $(cat /dev/null $(find /uploads -type f) | sort -n)
`

// stack is the project of docs/start/compose-cluster.md, with a ledger of the orders that it must have.
type stack struct {
	*project
	cluster       *lab.Cluster
	running       []*lab.Host
	registry      *suite.Registry
	appImage      v1.Image
	tag, version  int // of the app's image; a new version can have the same tag
	configuration int // of the proxy
	orders        []string
	lastOrder     int
}

func startStack(t *testing.T) *stack {
	certs := t.TempDir()
	c := e2e.NewCluster(t, "--certs-dir", certs)
	c.Settings = "failure: {silence: 15s, election: 2s}"
	c.Containerd = nil // each node must pull its images
	c.Start(1, 0)
	first := c.Hosts[0]
	first.Namespace = "shop"
	s := &stack{project: newProject(t, first, stackFile), cluster: c, running: []*lab.Host{first}}
	s.registry = c.Host("registry").ShareRegistry(certs, "far.test")
	postgres := lab.ImageOf(t, "postgres")
	s.appImage = must.Get(mutate.AppendLayers(postgres, must.Get(must.Get(suite.BusyboxImage(v1.Config{}))(t).Layers())(t)...))(t)
	must.Succeed(t, s.registry.Push("postgres:latest", postgres), s.registry.Push("nginx:latest", lab.ImageOf(t, "nginx")))

	certificate, key, err := cert.GenerateSelfSignedCertKey("db", nil, nil)
	must.Succeed(t, err)
	s.write("server.crt", string(certificate))
	s.write("server.key", string(key))
	must.Succeed(t, os.Chmod(filepath.Join(s.dir, "server.key"), 0o600))
	s.write("init.sql", "create table orders (id int primary key, shipped bool);\n")
	s.write("orders.sh", ordersScript)
	s.editImageAndProxy()
	s.compose("up")
	s.placeOrder()
	return s
}

// publish pushes a new version of the app under the current tag.
func (s *stack) publish() {
	s.version++
	config := must.Get(s.appImage.ConfigFile())(s.t).Config
	config.Env = append(slices.Clone(config.Env), "VERSION="+strconv.Itoa(s.version))
	config.StopSignal = ""
	must.Succeed(s.t, s.registry.Push("app:"+strconv.Itoa(s.tag), must.Get(mutate.Config(s.appImage, config))(s.t)))
}

func (s *stack) editImageAndProxy() {
	s.tag++
	s.publish()
	s.write(".env", "TAG="+strconv.Itoa(s.tag))
	s.configuration++
	s.write("conf.d/site.conf", fmt.Sprintf(`server { listen 80; location /proxy { return 200 "proxy %d "; } location / { proxy_pass http://shop-app:8000; } }`, s.configuration))
}

// visit requests the site at its HTTPS host once that exists, and before that at its published port.
func (s *stack) visit(query string) (string, error) {
	site, flags := "http://"+s.Addr.String()+":8080", []string{"-fsS", "--max-time", "10", "--noproxy", "*"}
	if ca := filepath.Join(s.dir, "ca.crt"); fileExists(ca) {
		site, flags = "https://shop.example.org", append(flags, "--cacert", ca, "--resolve", "shop.example.org:443:"+s.Addr.String())
	}
	body, err := s.Command(s.t.Context(), "curl", append(flags, site+"/proxy", site+"/cgi-bin/orders?"+query)...).CombinedOutput()
	return strings.TrimSpace(string(body)), err
}

func fileExists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

// ledger returns what the app must print.
func (s *stack) ledger(orders []string) string {
	return fmt.Sprintf("image %d rows %s files %[2]s", s.version, strings.Join(orders, " "))
}

// placeOrder waits until the site takes an order, and has the current image, configuration and orders.
func (s *stack) placeOrder() {
	s.t.Helper()
	s.lastOrder++
	order := strconv.Itoa(s.lastOrder)
	s.orders = append(s.orders, order)
	want := fmt.Sprintf("proxy %d %s", s.configuration, s.ledger(s.orders))
	lab.Eventually(s.t, 2*e2e.Timeout, "the site shows: "+want, func() error {
		if body, err := s.visit(order); body != want {
			return fmt.Errorf("got %q (%v)", body, err)
		}
		return nil
	})
}

// runEverydayCommands checks that the commands of docs/start/compose.md still work, and lose nothing.
func (s *stack) runEverydayCommands() {
	s.t.Helper()
	s.placeOrder()
	s.Host = s.running[(slices.Index(s.running, s.Host)+1)%len(s.running)]
	s.t.Log("everyday commands on", s.Name)
	checkout := s.t.TempDir() // with new times, as on another host
	must.Succeed(s.t, os.CopyFS(checkout, os.DirFS(s.dir)))
	s.dir = checkout
	s.expect("replaced by an unchanged up", s.replacedBy("up"), "")
	s.editImageAndProxy()
	s.expect("replaced for the edits", s.replacedBy("up"), "app proxy worker")
	s.placeOrder()
	s.publish()
	s.compose("pull")
	out := s.compose("run", "--rm", "--entrypoint", "bash", "app", "/srv/cgi-bin/orders")
	s.mentions(out, s.ledger(s.orders))
	if strings.Contains(out, "Warning") {
		s.t.Errorf("run has printed a warning:\n%s", out)
	}
	s.expect("replaced after the pull", s.replacedBy("up"), "app worker")
	s.compose("restart")
	s.placeOrder()
	s.compose("down")
	s.compose("up")
	s.placeOrder()
}
