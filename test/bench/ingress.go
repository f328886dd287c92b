package main

import (
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

const (
	someRoutes = 100
	manyRoutes = 5000
)

// ingressBench is a node whose Ingresses route to the Service "site".
type ingressBench struct {
	*bench
	host   *lab.Host
	client kubernetes.Interface
	pods   *podBench
}

func newIngressBench(b *bench, image string) *ingressBench {
	// The agent runs its own containerd, so that a hostNetwork pod stays in the node's network namespace.
	h := lab.Start(b, lab.Options{Switch: lab.NewSwitch(b), Settings: lab.SlowFailureDetection})
	h.LoadImages(image)
	pods := newPodBench(b, h)
	return &ingressBench{bench: b, host: h, client: pods.client, pods: pods}
}

// startBackend starts the pod and its Service, and returns the pod's address.
func (b *ingressBench) startBackend() string {
	pod := b.startNginx("site", false, fmt.Sprintf(`server { listen 80 backlog=4096; return 200 "%01024d"; }`, 0), nil)
	b.host.Troupe("expose", "pod", "site", "--port=80")
	return pod.Status.PodIP + ":80"
}

// addRoute creates an Ingress for a host, with a certificate of its own if secure is set.
func (b *ingressBench) addRoute(name, host string, secure bool) error {
	ctx := context.Background()
	backend := networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{Name: "site", Port: networkingv1.ServiceBackendPort{Number: 80}}}
	ing := &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Name: name, Annotations: map[string]string{"nginx.ingress.kubernetes.io/ssl-redirect": "false"}},
		Spec: networkingv1.IngressSpec{Rules: []networkingv1.IngressRule{{Host: host, IngressRuleValue: networkingv1.IngressRuleValue{
			HTTP: &networkingv1.HTTPIngressRuleValue{Paths: []networkingv1.HTTPIngressPath{{Path: "/", PathType: new(networkingv1.PathTypePrefix), Backend: backend}}},
		}}}},
	}
	if secure {
		files, err := certificateFiles(host)
		if err == nil {
			_, err = b.client.CoreV1().Secrets("default").Create(ctx, &corev1.Secret{ObjectMeta: metav1.ObjectMeta{Name: name}, Type: corev1.SecretTypeTLS, StringData: files}, metav1.CreateOptions{})
		}
		if err != nil {
			return err
		}
		ing.Spec.TLS = []networkingv1.IngressTLS{{SecretName: name}}
	}
	_, err := b.client.NetworkingV1().Ingresses("default").Create(ctx, ing, metav1.CreateOptions{})
	return err
}

func (b *ingressBench) addRoutes(from, to int, secure bool) {
	must.Succeed(b, each(to-from, func(i int) error { return b.addRoute(fmt.Sprint("site", from+i), siteHost(from+i), secure) }))
	b.awaitRoute(b.host.HTTP(), siteHost(to-1))
	b.settle(b.host)
}

func siteHost(i int) string { return fmt.Sprintf("site%d.example.org", i) }

func (b *ingressBench) awaitRoute(client *http.Client, host string) {
	request, err := http.NewRequest(http.MethodGet, fmt.Sprintf("http://%s/", b.host.Addr), nil)
	must.Succeed(b, err)
	request.Host = host
	for deadline := time.Now().Add(waitTimeout); time.Now().Before(deadline); time.Sleep(pollInterval) {
		if response, err := client.Do(request); err == nil {
			_, _ = io.Copy(io.Discard, response.Body)
			if response.Body.Close(); response.StatusCode == http.StatusOK {
				return
			}
		}
	}
	b.Fatalf("%s is not served", host)
}

// certificateFiles returns a self-signed ECDSA certificate and its key, by their names in a Secret.
func certificateFiles(host string) (map[string]string, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template := &x509.Certificate{DNSNames: []string{cmp.Or(host, "example.org")}, NotAfter: time.Now().Add(24 * time.Hour)}
	certificate, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	if err != nil {
		return nil, err
	}
	private, err := x509.MarshalPKCS8PrivateKey(key)
	return map[string]string{
		corev1.TLSCertKey:       string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate})),
		corev1.TLSPrivateKeyKey: string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: private})),
	}, err
}

// ingressRoutes measures the proxy's memory, and how soon a new route is served among many.
func ingressRoutes(base *bench) {
	b := newIngressBench(base, "nginx")
	b.startBackend()
	b.addRoutes(0, someRoutes, true)
	client := &http.Client{Transport: &http.Transport{DialContext: b.host.Dial}, Timeout: waitTimeout}
	defer client.CloseIdleConnections()
	for i := range 10 * someRoutes {
		b.awaitRoute(client, siteHost(i%someRoutes))
	}
	proxy := b.host.Processes("troupe-ingress")[0]
	memory := residentOf(base, proxy, "VmRSS")
	b.add(figure{
		what: fmt.Sprintf("ingress proxy with %d routes and certificates, resident", someRoutes),
		ours: fmt.Sprintf("%d MiB", memory>>20),
	})

	b.addRoutes(someRoutes, manyRoutes, false)
	var took []time.Duration
	for i := manyRoutes; i < manyRoutes+21; i++ {
		pause()
		from := time.Now()
		must.Succeed(b, b.addRoute(fmt.Sprint("site", i), siteHost(i), false))
		b.awaitRoute(client, siteHost(i))
		took = append(took, time.Since(from))
	}
	b.addWithLimit(fmt.Sprintf("an Ingress is created among %d → first response", manyRoutes), took, 30*time.Millisecond)
	b.add(figure{what: fmt.Sprintf("ingress proxy with %d routes, resident", manyRoutes), ours: fmt.Sprintf("%d MiB", residentOf(base, proxy, "VmRSS")>>20)})
}
