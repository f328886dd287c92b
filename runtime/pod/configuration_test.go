package pod_test

import (
	"errors"
	"slices"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/runtime/pod"
)

var yes, no = true, false

func fromConfigMap(name, key string, optional *bool) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{ConfigMapKeyRef: &corev1.ConfigMapKeySelector{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Key: key, Optional: optional,
	}}
}

func fromSecret(name, key string, optional *bool) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{SecretKeyRef: &corev1.SecretKeySelector{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Key: key, Optional: optional,
	}}
}

func allOfConfigMap(name, prefix string, optional *bool) corev1.EnvFromSource {
	return corev1.EnvFromSource{Prefix: prefix, ConfigMapRef: &corev1.ConfigMapEnvSource{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Optional: optional,
	}}
}

func allOfSecret(name, prefix string, optional *bool) corev1.EnvFromSource {
	return corev1.EnvFromSource{Prefix: prefix, SecretRef: &corev1.SecretEnvSource{
		LocalObjectReference: corev1.LocalObjectReference{Name: name}, Optional: optional,
	}}
}

// ofResource returns a resourceFieldRef. An empty container means the variable's own, and the divisor "0" means 1.
func ofResource(container, name, divisor string) *corev1.EnvVarSource {
	return &corev1.EnvVarSource{ResourceFieldRef: &corev1.ResourceFieldSelector{
		ContainerName: container, Resource: name, Divisor: resource.MustParse(divisor),
	}}
}

// want is the container's environment followed by its arguments. in.Machine is the node.
func TestEnvironmentResolvesReferences(t *testing.T) {
	in := pod.Setting{
		Machine: pod.Machine{Name: "n1", Allocatable: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourceMemory: resource.MustParse("16Gi"),
			corev1.ResourceEphemeralStorage: resource.MustParse("90Gi"),
		}},
		Sources: api.Sources{
			ConfigMaps: map[string]*corev1.ConfigMap{
				"game": {Data: map[string]string{"LIVES": "3", "color.good": "purple", "2D": "no"}},
				"late": {Data: map[string]string{"LIVES": "5"}},
			},
			Secrets: map[string]*corev1.Secret{"key": {Data: map[string][]byte{"USER": []byte("admin"), "PASSWORD": []byte("a$(LIVES)b")}}},
		},
	}
	requests := corev1.ResourceRequirements{
		Requests: corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("125m"), corev1.ResourceMemory: resource.MustParse("32Mi")},
		Limits:   corev1.ResourceList{corev1.ResourceCPU: resource.MustParse("250m")},
	}
	for name, c := range map[string]struct {
		from   []corev1.EnvFromSource
		env    []corev1.EnvVar
		args   []string
		limits corev1.ResourceList // of the pod
		want   string
		fails  string
	}{
		"one key of each": {
			env:  []corev1.EnvVar{{Name: "A", ValueFrom: fromConfigMap("game", "LIVES", nil)}, {Name: "B", ValueFrom: fromSecret("key", "USER", nil)}},
			want: "A=3 B=admin",
		},
		"envFrom takes all keys, sorted by name": {
			from: []corev1.EnvFromSource{allOfConfigMap("game", "", nil), allOfSecret("key", "S_", nil)},
			want: "2D=no LIVES=3 S_PASSWORD=a$(LIVES)b S_USER=admin color.good=purple",
		},
		"later entries win, and env overrides envFrom": {
			from: []corev1.EnvFromSource{allOfConfigMap("game", "", nil), allOfConfigMap("late", "", nil)},
			env:  []corev1.EnvVar{{Name: "2D", Value: "yes"}, {Name: "X", Value: "1"}, {Name: "X", Value: "$(X)2"}},
			want: "2D=yes LIVES=5 color.good=purple X=12",
		},
		"envFrom variables expand in env and args": {
			from: []corev1.EnvFromSource{allOfSecret("key", "", nil)},
			env:  []corev1.EnvVar{{Name: "LOGIN", Value: "$(USER):$(PASSWORD) $$(USER) $(NONE)"}},
			args: []string{"--login=$(LOGIN)"},
			want: "PASSWORD=a$(LIVES)b USER=admin LOGIN=admin:a$(LIVES)b $(USER) $(NONE) --login=admin:a$(LIVES)b $(USER) $(NONE)",
		},
		"explicit HOSTNAME": {env: []corev1.EnvVar{{Name: "HOSTNAME", Value: "me"}}, want: "HOSTNAME=me"},
		"missing optional references are skipped": {
			from: []corev1.EnvFromSource{allOfConfigMap("none", "", &yes), allOfSecret("none", "", &yes)},
			env: []corev1.EnvVar{
				{Name: "A", ValueFrom: fromConfigMap("none", "k", &yes)},
				{Name: "B", ValueFrom: fromSecret("none", "k", &yes)},
				{Name: "C", ValueFrom: fromConfigMap("game", "k", &yes)},
				{Name: "D", ValueFrom: fromSecret("key", "k", &yes)},
				{Name: "E", Value: "$(A)"},
			},
			want: "E=$(A)",
		},
		"requests and limits, rounded up by the divisor": {
			env: []corev1.EnvVar{
				{Name: "A", ValueFrom: ofResource("", "requests.cpu", "0")},
				{Name: "B", ValueFrom: ofResource("", "requests.cpu", "1m")},
				{Name: "C", ValueFrom: ofResource("", "limits.cpu", "1m")},
				{Name: "D", ValueFrom: ofResource("", "requests.memory", "1Mi")},
				{Name: "E", ValueFrom: ofResource("other", "limits.memory", "1Mi")},
			},
			want: "A=1 B=125 C=250 D=32 E=64",
		},
		"a missing limit defaults to the node's allocatable": {
			env: []corev1.EnvVar{
				{Name: "A", ValueFrom: ofResource("", "limits.memory", "1Gi")},
				{Name: "B", ValueFrom: ofResource("other", "limits.cpu", "1")},
				{Name: "C", ValueFrom: ofResource("", "limits.ephemeral-storage", "1Gi")},
			},
			want: "A=16 B=8 C=90",
		},
		"a missing limit defaults to the pod-level limit": {
			env:    []corev1.EnvVar{{Name: "A", ValueFrom: ofResource("", "limits.memory", "1Gi")}, {Name: "B", ValueFrom: ofResource("other", "limits.cpu", "1")}},
			limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("2Gi"), corev1.ResourceCPU: resource.MustParse("3")},
			want:   "A=2 B=3",
		},
		"no such ConfigMap":            {env: []corev1.EnvVar{{Name: "A", ValueFrom: fromConfigMap("none", "k", nil)}}, fails: `configmap "none" not found`},
		"no such Secret":               {env: []corev1.EnvVar{{Name: "A", ValueFrom: fromSecret("none", "k", nil)}}, fails: `secret "none" not found`},
		"no such ConfigMap in envFrom": {from: []corev1.EnvFromSource{allOfConfigMap("none", "", nil)}, fails: `configmap "none" not found`},
		"no such Secret in envFrom":    {from: []corev1.EnvFromSource{allOfSecret("none", "", nil)}, fails: `secret "none" not found`},
		"no such key of a ConfigMap":   {env: []corev1.EnvVar{{Name: "A", ValueFrom: fromConfigMap("game", "k", nil)}}, fails: "couldn't find key k in ConfigMap ns/game"},
		"no such key of a Secret":      {env: []corev1.EnvVar{{Name: "A", ValueFrom: fromSecret("key", "k", nil)}}, fails: "couldn't find key k in Secret ns/key"},
		"no such container":            {env: []corev1.EnvVar{{Name: "A", ValueFrom: ofResource("none", "limits.cpu", "1")}}, fails: "container none not found"},
		"the first error is reported": {env: []corev1.EnvVar{
			{Name: "A", ValueFrom: fromSecret("one", "k", nil)}, {Name: "B", ValueFrom: fromSecret("two", "k", nil)},
		}, fails: `secret "one" not found`},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{
				ObjectMeta: metav1.ObjectMeta{Namespace: "ns", Name: "web", UID: "u1"},
				Spec: corev1.PodSpec{Containers: []corev1.Container{
					{Name: "c", Image: "i", EnvFrom: c.from, Env: c.env, Args: c.args, Resources: requests},
					{Name: "other", Image: "i", Resources: corev1.ResourceRequirements{Limits: corev1.ResourceList{corev1.ResourceMemory: resource.MustParse("64Mi")}}},
				}},
			}
			if c.limits != nil {
				p.Spec.Resources = &corev1.ResourceRequirements{Limits: c.limits}
			}
			// The last argument is the container's attempt number.
			spec, err := pod.ContainerSpec(p, &p.Spec.Containers[0], in, 0)
			if c.fails != "" {
				if err == nil || err.Error() != c.fails {
					t.Errorf("%v, want %s", err, c.fails)
				}
				return
			}
			if got := strings.Join(slices.Concat(spec.Env, spec.Args), " "); err != nil || got != c.want {
				t.Errorf("%s, %v\nwant %s", got, err, c.want)
			}
		})
	}
}

// The pod is in the namespace shop, and links is its enableServiceLinks. As in kubelet, a Service without a cluster IP
// has no variables. want is the environment followed by the arguments.
func TestServiceLinkVariables(t *testing.T) {
	service := func(namespace, name, ip string, ports ...corev1.ServicePort) *corev1.Service {
		return &corev1.Service{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: name}, Spec: corev1.ServiceSpec{ClusterIP: ip, Ports: ports}}
	}
	services := map[string][]*corev1.Service{
		"default": {service("default", "kubernetes", "10.96.0.1", corev1.ServicePort{Name: "https", Port: 443, Protocol: corev1.ProtocolTCP}), service("default", "other", "10.96.0.2", corev1.ServicePort{Port: 1})},
		"shop": {
			service("shop", "redis-leader", "10.96.0.3", corev1.ServicePort{Port: 6379}, corev1.ServicePort{Name: "stats", Port: 53, Protocol: corev1.ProtocolUDP}),
			service("shop", "headless", "None", corev1.ServicePort{Port: 1}), service("shop", "pending", "", corev1.ServicePort{Port: 1}),
		},
	}
	m := pod.Machine{Name: "n1", Services: func(namespace string) ([]*corev1.Service, error) { return services[namespace], nil }}
	kubernetes := " KUBERNETES_PORT=tcp://10.96.0.1:443 KUBERNETES_PORT_443_TCP=tcp://10.96.0.1:443 KUBERNETES_PORT_443_TCP_ADDR=10.96.0.1" +
		" KUBERNETES_PORT_443_TCP_PORT=443 KUBERNETES_PORT_443_TCP_PROTO=tcp KUBERNETES_SERVICE_HOST=10.96.0.1 KUBERNETES_SERVICE_PORT=443 KUBERNETES_SERVICE_PORT_HTTPS=443"
	leader := " REDIS_LEADER_PORT=tcp://10.96.0.3:6379 REDIS_LEADER_PORT_53_UDP=udp://10.96.0.3:53 REDIS_LEADER_PORT_53_UDP_ADDR=10.96.0.3" +
		" REDIS_LEADER_PORT_53_UDP_PORT=53 REDIS_LEADER_PORT_53_UDP_PROTO=udp REDIS_LEADER_PORT_6379_TCP=tcp://10.96.0.3:6379" +
		" REDIS_LEADER_PORT_6379_TCP_ADDR=10.96.0.3 REDIS_LEADER_PORT_6379_TCP_PORT=6379 REDIS_LEADER_PORT_6379_TCP_PROTO=tcp" +
		" REDIS_LEADER_SERVICE_HOST=10.96.0.3 REDIS_LEADER_SERVICE_PORT=6379 REDIS_LEADER_SERVICE_PORT_STATS=53"
	for name, c := range map[string]struct {
		links *bool
		env   []corev1.EnvVar
		args  []string
		want  string
	}{
		"the namespace's Services and the kubernetes Service": {want: strings.TrimSpace(kubernetes) + leader},
		"only the kubernetes Service without links":           {links: &no, want: strings.TrimSpace(kubernetes)},
		"env overrides Service variables": {
			links: &no, env: []corev1.EnvVar{{Name: "KUBERNETES_SERVICE_HOST", Value: "mine"}},
			want: "KUBERNETES_SERVICE_HOST=mine" + strings.Replace(kubernetes, " KUBERNETES_SERVICE_HOST=10.96.0.1", "", 1),
		},
		"env and args can refer to Service variables": {
			links: &yes, env: []corev1.EnvVar{{Name: "AT", Value: "$(REDIS_LEADER_SERVICE_HOST):$(REDIS_LEADER_SERVICE_PORT)"}}, args: []string{"$(AT)", "$(KUBERNETES_SERVICE_HOST)"},
			want: "AT=10.96.0.3:6379" + kubernetes + leader + " 10.96.0.3:6379 10.96.0.1",
		},
	} {
		t.Run(name, func(t *testing.T) {
			p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "shop", Name: "web"}, Spec: corev1.PodSpec{
				EnableServiceLinks: c.links, Containers: []corev1.Container{{Name: "c", Env: c.env, Args: c.args}},
			}}
			spec, err := pod.ContainerSpec(p, &p.Spec.Containers[0], pod.Setting{Machine: m}, 0)
			if err != nil {
				t.Fatal(err)
			}
			if got := strings.Join(slices.Concat(spec.Env, spec.Args), " "); got != c.want {
				t.Errorf("got  %s\nwant %s", got, c.want)
			}
		})
	}
	m.Services = func(string) ([]*corev1.Service, error) { return nil, errors.New("the replica cannot be read") }
	p := &corev1.Pod{Spec: corev1.PodSpec{Containers: []corev1.Container{{Name: "c"}}}}
	if _, err := pod.ContainerSpec(p, &p.Spec.Containers[0], pod.Setting{Machine: m}, 0); err == nil {
		t.Error("want an error if Services cannot be listed")
	}
}
