//go:build integration

package member

import (
	"bytes"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/troupe-sh/troupe/test/lab/repo"
)

// consulBinary returns the consul on the PATH, or else the one that "make consul" built.
func consulBinary(t testing.TB) string {
	t.Helper()
	if path, err := exec.LookPath("consul"); err == nil {
		return path
	}
	path := repo.Path("bin/consul")
	if _, err := os.Stat(path); err != nil {
		t.Fatalf("a Consul server is needed: run \"make consul\", or put consul on the PATH: %v", err)
	}
	return path
}

// consulServer is a Consul server or client agent on loopback.
type consulServer struct {
	t       testing.TB
	binary  string
	dir     string
	config  string
	address string
	serf    string
	name    string // of its node
	http    *http.Client
	url     string
	command *exec.Cmd
	log     bytes.Buffer // read it only after Stop
}

// hosts counts the loopback addresses that Consul agents have been given.
var hosts atomic.Uint32

const singleServer = "server = true\nbootstrap_expect = 1\n"

// newConsul configures a server without starting it. extra is appended to its configuration.
func newConsul(t testing.TB, extra string) *consulServer {
	t.Helper()
	s := prepareConsul(t)
	s.configure(singleServer + `ports { http = %d server = %d serf_lan = %d serf_wan = -1 dns = -1 grpc = -1 grpc_tls = -1 }
` + extra)
	return s
}

// newClient prepares a client agent of s.
func (s *consulServer) newClient() *consulServer {
	s.t.Helper()
	c := prepareConsul(s.t)
	c.configure(fmt.Sprintf("retry_join = [%q]\n", s.serf) + `retry_interval = "100ms"
ports { http = %d server = %d serf_lan = %d dns = -1 grpc = -1 grpc_tls = -1 }
`)
	return c
}

// newSecureConsul configures an agent that requires TLS and a client certificate from ca. extra is
// appended to its configuration.
func newSecureConsul(t testing.TB, ca *authority, extra string) *consulServer {
	t.Helper()
	s, files := prepareConsul(t), ca.files(t, consulName)
	s.configure(`ports { http = -1 https = %d server = %d serf_lan = %d serf_wan = -1 dns = -1 grpc = -1 grpc_tls = -1 }
` + fmt.Sprintf("tls { defaults { verify_incoming = true verify_outgoing = true ca_file = %q cert_file = %q key_file = %q } }\n", files.ca, files.cert, files.key) + extra)
	client, err := ca.issue("test")
	if err != nil {
		t.Fatal(err)
	}
	s.url = "https://" + s.address
	s.http.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: client.pool, Certificates: []tls.Certificate{client.own}, ServerName: consulName}}
	return s
}

func prepareConsul(t testing.TB) *consulServer {
	t.Helper()
	s := &consulServer{t: t, binary: consulBinary(t), dir: filepath.Join(t.TempDir(), "consul"), http: &http.Client{Timeout: time.Second}}
	s.config = filepath.Join(t.TempDir(), "consul.hcl")
	t.Cleanup(s.Stop)
	return s
}

// configure writes the configuration, with the ports for HTTP, servers and serf.
func (s *consulServer) configure(format string) {
	s.t.Helper()
	host := fmt.Sprintf("127.101.%d.%d", 1+os.Getpid()%250, 1+hosts.Add(1)%250) // a separate address keeps the ports free during a restart
	ports := freePorts(s.t, host, 3)
	s.name = strings.ReplaceAll(host, ".", "-")
	s.address, s.serf = net.JoinHostPort(host, strconv.Itoa(ports[0])), net.JoinHostPort(host, strconv.Itoa(ports[2]))
	s.url = "http://" + s.address
	text := fmt.Sprintf("node_name = %q\nbind_addr = %q\nclient_addr = %[2]q\ndisable_update_check = true\nperformance { raft_multiplier = 1 }\n", s.name, host) +
		fmt.Sprintf(format, ports[0], ports[1], ports[2])
	if err := os.WriteFile(s.config, []byte(text), 0o600); err != nil {
		s.t.Fatal(err)
	}
}

func startConsul(t testing.TB, extra string) *consulServer {
	t.Helper()
	s := newConsul(t, extra)
	s.Start()
	return s
}

// Start starts the agent and waits for a Consul leader.
func (s *consulServer) Start() {
	s.t.Helper()
	s.launch()
	s.waitForLeader()
}

func (s *consulServer) launch() {
	s.t.Helper()
	s.log.Reset()
	s.command = exec.Command(s.binary, "agent", "-config-file", s.config, "-data-dir", s.dir)
	s.command.Stdout, s.command.Stderr = &s.log, &s.log
	s.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.command.Start(); err != nil {
		s.t.Fatal(err)
	}
}

func (s *consulServer) waitForLeader() {
	s.t.Helper()
	deadline := time.Now().Add(3 * time.Minute)
	for {
		response, err := s.http.Get(s.url + "/v1/status/leader")
		if err == nil {
			var text []byte
			text, err = io.ReadAll(response.Body)
			response.Body.Close()
			if err == nil && response.StatusCode == http.StatusOK && strings.Contains(string(text), ":") {
				return
			}
		}
		if time.Now().After(deadline) {
			s.Stop()
			s.t.Fatalf("Consul did not start: %v\n%s", err, s.log.String())
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Stop kills the agent and keeps its data.
func (s *consulServer) Stop() {
	if s.command == nil {
		return
	}
	_ = s.command.Process.Kill()
	_ = s.command.Wait()
	s.command = nil
}

// call sends a request to the HTTP API, and decodes the response into out unless that is nil.
func (s *consulServer) call(method, path, token string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	request, err := http.NewRequest(method, s.url+path, bytes.NewReader(body))
	if err != nil {
		return err
	}
	request.Header.Set("X-Consul-Token", token)
	response, err := s.http.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil || out == nil && response.StatusCode == http.StatusOK {
		return err
	}
	if response.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %d: %s", method, path, response.StatusCode, text)
	}
	return json.Unmarshal(text, out)
}

// reverseProxy returns a handler that forwards to its HTTP API.
func (s *consulServer) reverseProxy() *httputil.ReverseProxy {
	scheme, _, _ := strings.Cut(s.url, ":")
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: scheme, Host: s.address})
	proxy.Transport = s.http.Transport
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	return proxy
}

// registered returns the node names and cluster IDs of the passing registrations. Nodes of the cluster "test" register
// as the service troupe-test. managementToken (acl_test.go) matters only with ACLs.
func (s *consulServer) registered() (nodes, clusters []string, err error) {
	var all []struct {
		Service struct{ Meta map[string]string }
	}
	if err := s.call(http.MethodGet, "/v1/health/service/troupe-test?passing", managementToken, nil, &all); err != nil {
		return nil, nil, err
	}
	for _, one := range all {
		nodes, clusters = append(nodes, one.Service.Meta["troupe-node"]), append(clusters, one.Service.Meta["troupe-cluster"])
	}
	slices.Sort(nodes)
	slices.Sort(clusters)
	return nodes, clusters, nil
}

// Wipe deletes the agent's data.
func (s *consulServer) Wipe() {
	s.t.Helper()
	if err := os.RemoveAll(s.dir); err != nil {
		s.t.Fatal(err)
	}
}

// Signal sends SIGSTOP or SIGCONT to the agent.
func (s *consulServer) Signal(sig os.Signal) {
	s.t.Helper()
	if err := s.command.Process.Signal(sig); err != nil {
		s.t.Fatal(err)
	}
}

func freePorts(t testing.TB, host string, n int) (ports []int) {
	t.Helper()
	for range n {
		l, err := net.Listen("tcp", host+":0")
		if err != nil {
			t.Fatal(err)
		}
		defer l.Close()
		ports = append(ports, l.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// waitTimeout only ends a test that would hang.
const waitTimeout = 3 * time.Minute

var errNotYet = errors.New("not yet")

func pendingUnless(done bool) error {
	if done {
		return nil
	}
	return errNotYet
}
