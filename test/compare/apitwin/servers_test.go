//go:build integration && long

package apitwin

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/clientcmd"
	"k8s.io/client-go/util/cert"
	"k8s.io/client-go/util/keyutil"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
	"github.com/troupe-sh/troupe/test/lab/harness"
)

const waitTimeout = 5 * time.Minute // even on a heavily loaded host

// user is the sender of a request.
type user string

const (
	administrator user = "administrator" // has a client certificate
	tenant        user = "tenant"        // a ServiceAccount with the ClusterRole admin in its namespace
	anonymous     user = "anonymous"
	invalidToken  user = "invalid token"
)

// server is Troupe or Kubernetes.
type server struct {
	url        string
	transports map[transportKey]*http.Transport
	tokens     map[user]string
}

type transportKey struct{ certificate, http1 bool }

var troupe, kubernetes *server

// TestMain starts the two servers that all tests share.
func TestMain(m *testing.M) {
	flag.Parse()
	code := 1
	serversOK := lab.Outside(os.Stderr, func(t lab.TB) {
		host := lab.Start(t, lab.Options{Switch: lab.NewSwitch(t), Programs: harness.Programs(t), Settings: lab.SlowElections})
		admin := must.Get(clientcmd.RESTConfigFromKubeConfig([]byte(host.Troupe("kubeconfig"))))(t)
		troupe = newServer(t, host, admin.Host, admin.CAData, admin)
		kubernetes = startKubernetes(t, admin)
		for _, s := range []*server{troupe, kubernetes} {
			s.awaitNewCluster(t)
		}
		newObjects = listNewObjects(t)
		for _, s := range []*server{troupe, kubernetes} {
			s.setUp(t)
		}
		loadSamples(t)
		loadOperations(t)
		code = m.Run()
		if !reportUnusedListings(os.Stderr) {
			code = 1
		}
	})
	if !serversOK {
		code = 1
	}
	os.Exit(code)
}

func newServer(t lab.TB, host *lab.Host, url string, ca []byte, admin *rest.Config) *server {
	s := &server{url: url, transports: map[transportKey]*http.Transport{}, tokens: map[user]string{invalidToken: "expired"}}
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(ca)
	for _, key := range []transportKey{{false, false}, {false, true}, {true, false}, {true, true}} {
		transport := &http.Transport{
			DialContext: host.Dial, TLSClientConfig: &tls.Config{RootCAs: roots}, Protocols: new(http.Protocols), MaxIdleConnsPerHost: 32,
		}
		transport.Protocols.SetHTTP1(key.http1)
		transport.Protocols.SetHTTP2(!key.http1)
		if key.certificate {
			transport.TLSClientConfig.Certificates = []tls.Certificate{must.Get(tls.X509KeyPair(admin.CertData, admin.KeyData))(t)}
		}
		s.transports[key] = transport
	}
	return s
}

// kubernetesPrograms are the command lines of Kubernetes' programs, in the order of their start.
var kubernetesPrograms = []string{
	`etcd --data-dir=$DIR/etcd --unsafe-no-fsync`,
	`kube-apiserver --etcd-servers=http://127.0.0.1:2379 --advertise-address=$ADDRESS --service-cluster-ip-range=10.96.0.0/16
		--tls-cert-file=$DIR/serving.crt --tls-private-key-file=$DIR/serving.key --client-ca-file=$DIR/clients.crt
		--authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction --allow-privileged
		--requestheader-client-ca-file=$DIR/serving.crt --requestheader-allowed-names=front-proxy-client
		--requestheader-username-headers=X-Remote-User --requestheader-group-headers=X-Remote-Group
		--requestheader-extra-headers-prefix=X-Remote-Extra- --kubelet-preferred-address-types=InternalIP
		--service-account-issuer=https://kubernetes.default.svc.cluster.local
		--service-account-key-file=$DIR/accounts.key --service-account-signing-key-file=$DIR/accounts.key`,
	`kube-controller-manager --kubeconfig=$DIR/admin.conf --leader-elect=false --secure-port=0 --root-ca-file=$DIR/serving.crt
		--kube-api-qps=500 --kube-api-burst=500 --flex-volume-plugin-dir=$DIR/flexvolume
		--controllers=clusterrole-aggregation,serviceaccount,root-ca-cert-publisher,garbagecollector`,
}

// startKubernetes starts Kubernetes on a host of its own. It trusts Troupe's CA for clients, so that the
// administrator is the same user on both servers.
func startKubernetes(t lab.TB, admin *rest.Config) *server {
	host := lab.NewHost(t, lab.Options{Switch: lab.NewSwitch(t)})
	url := "https://" + host.Addr.String() + ":6443"
	chain, key, err := cert.GenerateSelfSignedCertKey(host.Addr.String(), nil, nil)
	must.Succeed(t, err)
	kubeconfig := `{current-context: twin, contexts: [{name: twin, context: {cluster: twin, user: twin}}],
		clusters: [{name: twin, cluster: {server: "` + url + `", certificate-authority: serving.crt}}],
		users: [{name: twin, user: {client-certificate: admin.crt, client-key: admin.key}}], apiVersion: v1, kind: Config}`
	for name, content := range map[string][]byte{
		"serving.crt": chain, "serving.key": key, "clients.crt": admin.CAData, "admin.crt": admin.CertData, "admin.key": admin.KeyData,
		"accounts.key": must.Get(keyutil.MakeEllipticPrivateKeyPEM())(t), "admin.conf": []byte("---\n" + strings.ReplaceAll(kubeconfig, "\t", " ")),
	} {
		must.Succeed(t, os.WriteFile(filepath.Join(host.Dir, name), content, 0o600))
	}
	s := newServer(t, host, url, chain, admin)
	variables := strings.NewReplacer("$DIR", host.Dir, "$ADDRESS", host.Addr.String())
	for _, line := range kubernetesPrograms {
		command := strings.Fields(variables.Replace(line))
		startProgram(t, host, command[0], command[1:])
		if command[0] == "kube-apiserver" {
			s.await(t, "/readyz")
		}
	}
	return s
}

// startProgram runs one of Kubernetes' programs until the tests end. Its log goes to .cache/results/api-twin.
func startProgram(t lab.TB, host *lab.Host, name string, args []string) {
	root := must.Get(lab.Root())(t)
	logs := harness.LogDir(t, "api-twin")
	must.Succeed(t, os.MkdirAll(logs, 0o755))
	log := must.Get(os.Create(filepath.Join(logs, name+".log")))(t)
	defer log.Close()
	program := filepath.Join(root, "bin", "api-twin", strings.Replace(name, "etcd", "server", 1)) // the name of etcd's module
	if _, err := os.Stat(program); err != nil {
		t.Fatalf(`%v: run "make api-twin"`, err)
	}
	c := host.Command(context.Background(), program, args...)
	c.Stdout, c.Stderr = log, log
	c.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // shields it from Ctrl-C
	must.Succeed(t, c.Start())
	t.Cleanup(func() {
		_ = c.Process.Kill() // the log has the reason for an earlier exit
		_ = c.Wait()
	})
}

// await waits until the administrator can get path.
func (s *server) await(t lab.TB, path string) {
	lab.Eventually(t, waitTimeout, s.url+path+" is served", func() error {
		_, err := s.call(http.MethodGet, path, nil)
		return err
	})
}

// awaitNewCluster waits for the objects that controllers create last.
func (s *server) awaitNewCluster(t lab.TB) {
	s.await(t, "/api/v1/namespaces/kube-system/configmaps/extension-apiserver-authentication")
	s.await(t, "/apis/apiregistration.k8s.io/v1/apiservices/v1.storagemigration.k8s.io")
	lab.Eventually(t, waitTimeout, "the ClusterRole admin has the rules of view", func() error {
		role, err := s.call(http.MethodGet, "/apis/rbac.authorization.k8s.io/v1/clusterroles/admin", nil)
		if err == nil && !strings.Contains(string(format(role)), "pods/log") {
			err = errors.New("it lacks pods/log")
		}
		return err
	})
	for _, namespace := range []string{"default", "kube-system", "kube-public", "kube-node-lease"} {
		s.await(t, "/api/v1/namespaces/"+namespace+"/serviceaccounts/default")
		s.await(t, "/api/v1/namespaces/"+namespace+"/configmaps/kube-root-ca.crt")
	}
}

// setUp creates the objects in testdata/setup.yaml, and the tenant's token.
func (s *server) setUp(t lab.TB) {
	for _, item := range readYAML[[]struct {
		Path   string
		Object object
		Await  string
	}](t, "testdata/setup.yaml") {
		must.Get(s.call(http.MethodPost, item.Path, item.Object))(t)
		if item.Await != "" {
			s.await(t, item.Await)
		}
	}
	token := must.Get(s.call(http.MethodPost, "/api/v1/namespaces/"+namespace+"/serviceaccounts/tenant/token", object{"spec": object{"expirationSeconds": 6 * 3600}}))(t)
	s.tokens[tenant] = text(token, "status", "token")
	lab.Eventually(t, waitTimeout, "the tenant's role includes custom resources", func() error {
		return s.send(message{method: http.MethodGet, target: "/apis/twin.example/v1/namespaces/" + namespace + "/widgets", user: tenant}).err()
	})
}
