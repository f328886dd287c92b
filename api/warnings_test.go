package api_test

import (
	"strings"
	"testing"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/troupe-sh/troupe/api"
)

// Troupe warns about a field that it ignores, such as windowsOptions, but not about an empty one. loadBalancerIP needs
// an address pool, if Troupe is the Service's load balancer. A DaemonSet that can write to /etc/cni/net.d is taken for
// a CNI plugin, which the built-in pod network does not use.
func TestOnlyFieldsThatAskForSomethingGetWarnings(t *testing.T) {
	windows := func(o corev1.WindowsSecurityContextOptions) api.Object {
		return &corev1.Pod{Spec: corev1.PodSpec{SecurityContext: &corev1.PodSecurityContext{WindowsOptions: &o, SELinuxOptions: &corev1.SELinuxOptions{}}}}
	}
	service := func(kind corev1.ServiceType, class *string) api.Object {
		return &corev1.Service{Spec: corev1.ServiceSpec{Type: kind, LoadBalancerClass: class, LoadBalancerIP: "192.0.2.1"}}
	}
	daemonSet := func(dir string, readOnly bool) api.Object {
		return &appsv1.DaemonSet{Spec: appsv1.DaemonSetSpec{Template: corev1.PodTemplateSpec{Spec: corev1.PodSpec{
			Volumes:        []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{HostPath: &corev1.HostPathVolumeSource{Path: dir}}}},
			InitContainers: []corev1.Container{{VolumeMounts: []corev1.VolumeMount{{Name: "v", ReadOnly: readOnly}}}},
		}}}}
	}
	for name, c := range map[string]struct {
		object api.Object
		want   string // in the only warning; empty: none
	}{
		"empty options":               {windows(corev1.WindowsSecurityContextOptions{}), ""},
		"options with zero values":    {windows(corev1.WindowsSecurityContextOptions{HostProcess: new(false), RunAsUserName: new("")}), ""},
		"options with a value":        {windows(corev1.WindowsSecurityContextOptions{HostProcess: new(true)}), "windowsOptions"},
		"an empty scheduling group":   {&corev1.Pod{Spec: corev1.PodSpec{SchedulingGroup: &corev1.PodSchedulingGroup{}}}, ""},
		"a load balancer's IP":        {service(corev1.ServiceTypeLoadBalancer, nil), "--address-pool"},
		"an IP for another class":     {service(corev1.ServiceTypeLoadBalancer, new("example.org/lb")), ""},
		"an IP without load balancer": {service(corev1.ServiceTypeClusterIP, nil), ""},
		"a CNI plugin":                {daemonSet("/etc/cni/net.d/", false), "needs a cluster with --pod-network cni"},
		"a reader of CNI files":       {daemonSet("/etc/cni/net.d", true), ""},
		"another host path":           {daemonSet("/var/log", false), ""},
	} {
		warnings, errs := api.Unsupported(c.object)
		if len(errs) > 0 || len(warnings) != min(len(c.want), 1) || !strings.Contains(strings.Join(warnings, ""), c.want) {
			t.Errorf("%s: got %q %v, want %q", name, warnings, errs, c.want)
		}
	}
}
