//go:build integration && long

package compose

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

// shop knows nothing of Troupe. Its service "report" keeps a page up to date with a table in PostgreSQL, and "web" serves it.
const shop = `
x-client: &client
  image: postgres:15
  environment: {PGHOST: postgres, PGUSER: postgres, PGPASSWORD: secret, PGCONNECT_TIMEOUT: 10}
services:
  postgres:
    image: postgres:15
    environment: {POSTGRES_PASSWORD: secret}
    healthcheck: {test: pg_isready -h postgres -U postgres, interval: 2s, retries: 100}
    volumes: ["db:/var/lib/postgresql/data"]
    restart: unless-stopped
  migrate:
    <<: *client
    entrypoint: [psql, -c, "create table orders (item text)"]
    depends_on: {postgres: {condition: service_healthy}}
  report:
    <<: *client
    entrypoint: [bash, -c, "while sleep 1; do psql -Atc 'select item from orders order by item' >/pages/new && mv /pages/new /pages/index.html; done"]
    volumes: ["pages:/pages"]
    restart: unless-stopped
    depends_on: {migrate: {condition: service_completed_successfully}}
  web:
    image: busybox
    command: httpd -f -p 8080 -h /pages
    volumes: ["pages:/pages"]
    depends_on: [report]
volumes: {db: {}, pages: {}}`

// The override file and the four commands come from docs/start/compose.md.
func TestAnAppGetsHTTPSAndABackupAndMoves(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../../docs/start/compose.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := slices.Collect(strings.Lines(e2e.Steps(string(page))[0].Commands))
	if len(commands) != 4 {
		t.Fatalf("the guide has %d commands, want 4", len(commands))
	}
	_, override, _ := strings.Cut(string(page), "```yaml\n")
	override, _, _ = strings.Cut(override, "```")

	server := e2e.StartCluster(t, 1, 1).Hosts[0]
	server.LoadImages("busybox", "postgres")
	server.Namespace = "shop"
	p := newProject(t, server, shop)
	p.write("compose.override.yaml", override)
	run := func(line string) {
		t.Helper()
		if args := strings.Fields(line)[1:]; args[0] == "compose" {
			p.compose(args[1:]...)
		} else {
			t.Log(line, p.Troupe(args...))
		}
	}
	order := func(item, wantPage string) {
		t.Helper()
		p.inside("postgres", `psql -U postgres -c "insert into orders values ('`+item+`')"`)
		lab.Eventually(t, e2e.Timeout, "the site lists the orders over verified HTTPS", func() error {
			curl := p.Command(t.Context(), "curl", "-sS", "--max-time", "10", "--noproxy", "*", "--cacert", filepath.Join(p.dir, "ca.crt"),
				"--resolve", "shop.example.org:443:"+server.Addr.String(), "https://shop.example.org/")
			if body, err := curl.CombinedOutput(); string(body) != wantPage {
				return fmt.Errorf("got %q (%v)", body, err)
			}
			return nil
		})
	}
	databaseNode := func() string {
		return p.Troupe("get", "pod", strings.TrimSpace(p.podOf("postgres")), "-o", "jsonpath={.spec.nodeName}")
	}

	run(strings.Replace(commands[0], "/srv/backups", filepath.Join(server.Dir, "backups"), 1))
	run(commands[1])
	e2e.WaitOutput(t, server, "Ready", "https", "status")
	p.write("ca.crt", p.Troupe("https", "ca"))
	order("apple", "apple\n")
	run(commands[2])
	otherNode := map[string]string{"m1": "m2", "m2": "m1"}[databaseNode()]
	run(strings.Replace(commands[3], "m2", otherNode, 1))

	p.expect("the database's node", databaseNode(), otherNode)
	order("pear", "apple\npear\n")
	p.mentions(p.Troupe("volume", "backups", "db"), "request") // the trigger of a manual backup
	p.mentions(p.Troupe("get", "pvc", "db", "-o", "yaml"), "@daily")
	p.expect("replaced by another up", p.replacedBy("up"), "")
}
