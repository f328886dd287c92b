package main

import (
	"context"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/e2e"
	"github.com/troupe-sh/troupe/test/lab"
)

const loadRounds = 3

// loadTime grows with the connections, so that their handshakes stay a small part of a run.
func loadTime(connections int) time.Duration { return time.Duration(2+connections/100) * time.Second }

// contender is a reverse proxy in the node's network namespace.
type contender struct {
	name  string
	pid   int
	ports map[string]int // by scheme
}

// ingressLoad compares the proxy with Traefik and nginx in front of the same pod. The proxies take
// turns under wrk.
func ingressLoad(base *bench) {
	b := newIngressBench(base, "nginx")
	backend := b.startBackend()
	must.Succeed(b, b.addRoute("default", "", true))
	b.addRoutes(0, someRoutes, true)
	files, err := certificateFiles("")
	must.Succeed(b, err)
	proxies := []contender{
		{"Troupe", b.host.Processes("troupe-ingress")[0], map[string]int{"http": 80, "https": 443}},
		b.startNginxProxy(backend, files),
		b.startTraefik(backend, files),
	}
	post := filepath.Join(b.host.Dir, "post.lua")
	must.Succeed(b, os.WriteFile(post, []byte(`wrk.method = "POST"; wrk.body = string.rep("x", 1024)`), 0o600))
	for _, scheme := range []string{"http", "https"} {
		for _, load := range []struct {
			connections int
			script      string
		}{{1, ""}, {16, ""}, {512, ""}, {16, post}} {
			perRequest, p99 := map[string][]time.Duration{}, map[string][]time.Duration{}
			for range loadRounds {
				for _, p := range proxies {
					before := cpu(base, []int{p.pid})
					requests, latency := b.wrk(fmt.Sprintf("%s://%s:%d/", scheme, b.host.Addr, p.ports[scheme]), load.connections, load.script)
					perRequest[p.name] = append(perRequest[p.name], (cpu(base, []int{p.pid})-before)/time.Duration(requests))
					p99[p.name] = append(p99[p.name], latency)
				}
			}
			what := fmt.Sprintf("ingress, %s, %d connections: ", strings.ToUpper(scheme), load.connections)
			if load.script != "" {
				what += "POST, "
			}
			b.ratio(what+"CPU per request", perRequest["Troupe"], "Traefik", perRequest["Traefik"], 1)
			b.ratio(what+"p99 latency", p99["Troupe"], "Traefik", p99["Traefik"], 1)
			b.ratio(what+"CPU per request", perRequest["Troupe"], "nginx", perRequest["nginx"], 0)
		}
	}
}

var wrkReport = regexp.MustCompile(`(?s)\s99%\s+(\S+)\s.*?([1-9]\d*) requests in`)

func (b *ingressBench) wrk(url string, connections int, script string) (requests int, p99 time.Duration) {
	args := []string{"--threads=1", fmt.Sprint("--connections=", connections), fmt.Sprint("--duration=", loadTime(connections)), "--timeout=30s", "--latency", url}
	if script != "" {
		args = append(args, "--script="+script)
	}
	out := b.host.Exec("wrk", args...)
	m := wrkReport.FindStringSubmatch(out)
	if m == nil || strings.Contains(out, "Non-2xx") || strings.Contains(out, "Socket errors") {
		b.Fatalf("wrk: %s", out)
	}
	p99, err := time.ParseDuration(m[1])
	must.Succeed(b, err)
	requests, err = strconv.Atoi(m[2])
	must.Succeed(b, err)
	return requests, p99
}

// startNginx runs nginx as one process in a pod. files appear in /conf.
func (b *ingressBench) startNginx(name string, hostNetwork bool, servers string, files map[string]string) *corev1.Pod {
	ctx := context.Background()
	data := map[string]string{"nginx.conf": "daemon off; master_process off; events { worker_connections 8192; } worker_rlimit_nofile 16384; " +
		"http { access_log off; keepalive_requests 10000000; " + servers + " }"}
	maps.Copy(data, files)
	meta := metav1.ObjectMeta{Name: name, Labels: map[string]string{"app": name}}
	_, err := b.client.CoreV1().ConfigMaps("default").Create(ctx, &corev1.ConfigMap{ObjectMeta: meta, Data: data}, metav1.CreateOptions{})
	must.Succeed(b, err)
	_, err = b.pods.api.Create(ctx, &corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{
		HostNetwork: hostNetwork,
		Containers: []corev1.Container{{
			Name: "c", Image: "nginx:stable", Command: []string{"sh", "-c", "ulimit -n $(ulimit -Hn); exec nginx -c /conf/nginx.conf"},
			VolumeMounts: []corev1.VolumeMount{{Name: "conf", MountPath: "/conf"}},
		}},
		Volumes: []corev1.Volume{{Name: "conf", VolumeSource: corev1.VolumeSource{ConfigMap: &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}}}}},
	}}, metav1.CreateOptions{})
	must.Succeed(b, err)
	b.host.Troupe("wait", "pod", name, "--for=condition=Ready", "--timeout=3m")
	pod, err := b.pods.api.Get(ctx, name, metav1.GetOptions{})
	must.Succeed(b, err)
	return pod
}

func (b *ingressBench) startNginxProxy(backend string, files map[string]string) contender {
	pod := b.startNginx("proxy", true, fmt.Sprintf(`upstream site { server %s; keepalive 1024; keepalive_requests 10000000; }
server {
  listen 8080 backlog=4096; listen 8443 ssl backlog=4096; ssl_protocols TLSv1.3; ssl_certificate /conf/tls.crt; ssl_certificate_key /conf/tls.key;
  location / {
    proxy_pass http://site; proxy_http_version 1.1; proxy_set_header Connection ""; proxy_set_header Host $host;
    proxy_set_header X-Forwarded-For $remote_addr; proxy_set_header X-Real-IP $remote_addr; proxy_set_header X-Forwarded-Proto $scheme;
  }
}`, backend), files)
	return b.awaitContender(contender{"nginx", b.pods.pid(pod), map[string]int{"http": 8080, "https": 8443}})
}

func (b *ingressBench) startTraefik(backend string, files map[string]string) contender {
	program, dir := b.repositoryPath("bin/programs/traefik"), b.host.Dir
	files = maps.Clone(files)
	files["routes.yaml"] = fmt.Sprintf(`http:
  routers:
    plain: {rule: "PathPrefix(\"/\")", service: site, entryPoints: [plain]}
    secure: {rule: "PathPrefix(\"/\")", service: site, entryPoints: [secure], tls: {}}
  services: {site: {loadBalancer: {servers: [{url: "http://%s"}]}}}
tls: {stores: {default: {defaultCertificate: {certFile: %[2]s/tls.crt, keyFile: %[2]s/tls.key}}}}
`, backend, dir)
	for name, text := range files {
		must.Succeed(b, os.WriteFile(filepath.Join(dir, name), []byte(text), 0o600))
	}
	ctx, cancel := context.WithCancel(context.Background())
	traefik := b.host.Command(ctx, program, "--global.checkNewVersion=false", "--global.sendAnonymousUsage=false", "--serversTransport.maxIdleConnsPerHost=1024",
		"--entryPoints.plain.address=:9080", "--entryPoints.secure.address=:9443", "--providers.file.filename="+filepath.Join(dir, "routes.yaml"))
	b.Cleanup(func() {
		cancel()
		_ = traefik.Wait() // it was killed
	})
	must.Succeed(b, traefik.Start())
	return b.awaitContender(contender{"Traefik", traefik.Process.Pid, map[string]int{"http": 9080, "https": 9443}})
}

func (b *ingressBench) awaitContender(c contender) contender {
	lab.Eventually(b, waitTimeout, c.name+" serves", func() error {
		_, err := e2e.Get(b.host, fmt.Sprintf("http://%s:%d/", b.host.Addr, c.ports["http"]))
		return err
	})
	return c
}
