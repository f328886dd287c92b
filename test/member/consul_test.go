//go:build integration

package member

import (
	"bytes"
	"context"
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
)

// consulBinary is one on the PATH, else what make consul built.
func consulBinary(t testing.TB) string {
	t.Helper()
	if path, err := exec.LookPath("consul"); err == nil {
		return path
	}
	path, err := filepath.Abs("../../bin/consul")
	if err == nil {
		_, err = os.Stat(path)
	}
	if err != nil {
		t.Fatalf("a Consul server is needed: run \"make consul\", or put consul on the PATH: %v", err)
	}
	return path
}

// consulServer is a Consul on loopback, or one of its client agents.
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
}

// hosts are the addresses that were given to servers.
var hosts atomic.Uint32

// newConsul prepares one that Start starts; extra is more of its configuration.
func newConsul(t testing.TB, extra string) *consulServer {
	t.Helper()
	s := prepareConsul(t)
	s.configure(`server = true
bootstrap_expect = 1
ports { http = %d server = %d serf_lan = %d serf_wan = -1 dns = -1 grpc = -1 grpc_tls = -1 }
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

// newSecureConsul prepares a server that speaks nothing but TLS, and only with
// whom its CA has certified.
func newSecureConsul(t testing.TB, ca *authority, files certified) *consulServer {
	t.Helper()
	s := prepareConsul(t)
	s.configure(`server = true
bootstrap_expect = 1
ports { http = -1 https = %d server = %d serf_lan = %d serf_wan = -1 dns = -1 grpc = -1 grpc_tls = -1 }
` + fmt.Sprintf("tls { defaults { verify_incoming = true verify_outgoing = true ca_file = %q cert_file = %q key_file = %q } }\n", files.ca, files.cert, files.key))
	asker, err := ca.issue("test")
	if err != nil {
		t.Fatal(err)
	}
	s.url = "https://" + s.address
	s.http.Transport = &http.Transport{TLSClientConfig: &tls.Config{RootCAs: asker.pool, Certificates: []tls.Certificate{asker.own}, ServerName: consulName}}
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
	host := fmt.Sprintf("127.101.%d.%d", 1+os.Getpid()%250, 1+hosts.Add(1)%250) // whose ports nobody takes while it is down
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

// Start starts it and waits until it has a leader.
func (s *consulServer) Start() {
	s.t.Helper()
	var out bytes.Buffer
	s.command = exec.Command(s.binary, "agent", "-config-file", s.config, "-data-dir", s.dir)
	s.command.Stdout, s.command.Stderr = &out, &out
	s.command.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := s.command.Start(); err != nil {
		s.t.Fatal(err)
	}
	deadline := time.Now().Add(3 * time.Minute)
	for {
		answer, err := s.http.Get(s.url + "/v1/status/leader")
		if err == nil {
			var text []byte
			text, err = io.ReadAll(answer.Body)
			answer.Body.Close()
			if err == nil && answer.StatusCode == http.StatusOK && strings.Contains(string(text), ":") {
				return
			}
		}
		if time.Now().After(deadline) {
			s.Stop()
			s.t.Fatalf("Consul does not come up: %v\n%s", err, out.String())
		}
		time.Sleep(20 * time.Millisecond)
	}
}

// Stop kills it; what is on its disk stays.
func (s *consulServer) Stop() {
	if s.command == nil {
		return
	}
	_ = s.command.Process.Kill()
	_ = s.command.Wait()
	s.command = nil
}

// call asks its HTTP API, and reads the answer into out if there is one.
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
	answer, err := s.http.Do(request)
	if err != nil {
		return err
	}
	defer answer.Body.Close()
	text, err := io.ReadAll(answer.Body)
	if err != nil || out == nil && answer.StatusCode == http.StatusOK {
		return err
	}
	if answer.StatusCode != http.StatusOK {
		return fmt.Errorf("%s %s: %d: %s", method, path, answer.StatusCode, text)
	}
	return json.Unmarshal(text, out)
}

// reverseProxy returns a handler that forwards to its HTTP API.
func (s *consulServer) reverseProxy() *httputil.ReverseProxy {
	proxy := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: s.address})
	proxy.ErrorHandler = func(w http.ResponseWriter, _ *http.Request, _ error) { w.WriteHeader(http.StatusBadGateway) }
	return proxy
}

// registered are the machines that are alive to it, by node, and their clusters.
func (s *consulServer) registered() (nodes, clusters []string, err error) {
	var all []struct {
		Service struct{ Meta map[string]string }
	}
	if err := s.call(http.MethodGet, "/v1/health/service/troupe-test?passing", "", nil, &all); err != nil {
		return nil, nil, err
	}
	for _, one := range all {
		nodes, clusters = append(nodes, one.Service.Meta["troupe-node"]), append(clusters, one.Service.Meta["troupe-cluster"])
	}
	slices.Sort(nodes)
	slices.Sort(clusters)
	return nodes, clusters, nil
}

// Wipe forgets what is on its disk.
func (s *consulServer) Wipe() {
	s.t.Helper()
	if err := os.RemoveAll(s.dir); err != nil {
		s.t.Fatal(err)
	}
}

// Signal sends it SIGSTOP or SIGCONT.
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

// eventually waits until what holds; the time is only for what never does.
func eventually(t testing.TB, what string, holds func() error) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 3*time.Minute)
	defer cancel()
	for {
		err := holds()
		if err == nil {
			return
		}
		select {
		case <-ctx.Done():
			t.Fatalf("%s: %v", what, err)
		case <-time.After(5 * time.Millisecond):
		}
	}
}

var errNotYet = errors.New("not yet")

func yet(holds bool) error {
	if holds {
		return nil
	}
	return errNotYet
}
