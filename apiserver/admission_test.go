package apiserver_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	schedulingv1 "k8s.io/api/scheduling/v1"
	storagev1 "k8s.io/api/storage/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
)

// startAPIServer (common_test.go) runs no controllers and has only the namespace default; StartControl runs all
// controllers. s.Must stores an object without admission. pod (objects_test.go) has one container without resources.

func cpuResources(cpu string) corev1.ResourceList {
	return corev1.ResourceList{corev1.ResourceCPU: resource.MustParse(cpu)}
}

func TestAdmissionPluginsDefaultAndValidatePods(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	pods := c.CoreV1().Pods("default")
	before := must.Get(pods.Create(t.Context(), pod("before"), createOptions))(t)
	if !before.Spec.Containers[0].Resources.Requests.Cpu().IsZero() || before.Spec.Priority == nil || *before.Spec.Priority != 0 {
		t.Errorf("without any rule: %+v", before.Spec)
	}
	must.Get(c.CoreV1().LimitRanges("default").Create(t.Context(), &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec:       corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, Max: cpuResources("2"), DefaultRequest: cpuResources("100m"), Default: cpuResources("1")}}},
	}, createOptions))(t)
	must.Get(c.SchedulingV1().PriorityClasses().Create(t.Context(), &schedulingv1.PriorityClass{ObjectMeta: metav1.ObjectMeta{Name: "high"}, Value: 1000}, createOptions))(t)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system"}})
	for _, namespace := range []string{"default", "kube-system"} {
		must.Get(c.CoreV1().ServiceAccounts(namespace).Create(t.Context(), &corev1.ServiceAccount{
			ObjectMeta: metav1.ObjectMeta{Name: "default"}, ImagePullSecrets: []corev1.LocalObjectReference{{Name: "registry"}},
		}, createOptions))(t)
	}
	s.Must(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "kube-system", Name: "kube-root-ca.crt"}})
	p := pod("filled")
	p.Spec.PriorityClassName = "high"
	p = must.Get(pods.Create(t.Context(), p, createOptions))(t)
	if got := fmt.Sprintln(p.Spec.Containers[0].Resources.Requests.Cpu(), p.Spec.Containers[0].Resources.Limits.Cpu(), *p.Spec.Priority, p.Spec.ServiceAccountName, p.Spec.ImagePullSecrets); got != "100m 1 1000 default [{registry}]\n" {
		t.Errorf("wrong CPU request, limit, priority, ServiceAccount or pull secrets: %s", got)
	}
	if v := p.Spec.Containers[0].VolumeMounts; len(v) == 0 || v[len(v)-1].MountPath != "/var/run/secrets/kubernetes.io/serviceaccount" {
		t.Errorf("its token is not mounted: %v", v)
	}
	p = pod("big")
	p.Spec.Containers[0].Resources.Limits = cpuResources("3")
	if _, err := pods.Create(t.Context(), p, createOptions); !apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "maximum cpu usage per Container is 2") {
		t.Errorf("past the limit: %v", err)
	}
	p = pod("strange")
	p.Spec.PriorityClassName = "highest"
	if _, err := pods.Create(t.Context(), p, createOptions); !apierrors.IsForbidden(err) {
		t.Errorf("no such class: %v", err)
	}
	p = pod("a")
	p.Namespace = ""
	if _, err := c.CoreV1().Pods("nowhere").Create(t.Context(), p, createOptions); !apierrors.IsNotFound(err) || !strings.Contains(err.Error(), `namespaces "nowhere" not found`) {
		t.Errorf("no such namespace: %v", err)
	}
}

// A pod can be created after its namespace but before the default ServiceAccount.
func TestAPodWaitsForTheDefaultServiceAccount(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	s.Must(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "kube-system"}}) // enables the ServiceAccount plugin
	type result struct {
		pod *corev1.Pod
		err error
	}
	results := make(chan result, 2)
	create := func(namespace string) {
		p := pod("quick")
		p.Namespace = ""
		created, err := s.Client("").CoreV1().Pods(namespace).Create(t.Context(), p, createOptions)
		results <- result{created, err}
	}
	go create("default")
	go create("kube-system")
	for _, namespace := range []string{"default", "kube-system"} {
		s.Must(&corev1.ServiceAccount{ObjectMeta: metav1.ObjectMeta{Namespace: namespace, Name: "default"}})
	}
	for range 2 {
		got := <-results
		if got.err != nil {
			t.Fatal(got.err)
		}
		if v := got.pod.Spec.Volumes; got.pod.Spec.ServiceAccountName != "default" || len(v) != 1 || v[0].Projected == nil {
			t.Errorf("%s/%s has the account %q, and volumes %+v", got.pod.Namespace, got.pod.Name, got.pod.Spec.ServiceAccountName, v)
		}
	}
}

// An at-most-once pod runs only while its node holds a lease, so that it never runs twice. Once such a pod with a PVC
// is scheduled, the annotation cannot be removed.
func TestAScheduledPodWithPVCsStaysAtMostOnce(t *testing.T) {
	t.Parallel()
	pods := startAPIServer(t).Client("").CoreV1().Pods("default")
	data := []corev1.Volume{{Name: "v", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}}}
	for name, c := range map[string]struct {
		node    string
		volumes []corev1.Volume
	}{"refused": {"n1", data}, "waiting": {"", data}, "plain": {"n1", nil}} {
		p := pod(name)
		p.Annotations, p.Spec.NodeName, p.Spec.Volumes = map[string]string{api.AtMostOnceAnnotation: "true"}, c.node, c.volumes
		p = must.Get(pods.Create(t.Context(), p, createOptions))(t)
		p.Annotations = nil
		if _, err := pods.Update(t.Context(), p, metav1.UpdateOptions{}); apierrors.IsForbidden(err) != (name == "refused") {
			t.Errorf("%s: removing the annotation returned %v", name, err)
		}
	}
}

func TestAResourceQuotaIsEnforced(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	limit := corev1.ResourceList{corev1.ResourcePods: resource.MustParse("2")}
	q := must.Get(c.CoreV1().ResourceQuotas("default").Create(t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "q"}, Spec: corev1.ResourceQuotaSpec{Hard: limit}}, createOptions))(t)
	q.Status = corev1.ResourceQuotaStatus{Hard: limit, Used: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("0")}} // as its controller does
	must.Get(c.CoreV1().ResourceQuotas("default").UpdateStatus(t.Context(), q, metav1.UpdateOptions{}))(t)
	for i := range 3 {
		_, err := c.CoreV1().Pods("default").Create(t.Context(), pod(fmt.Sprint("p", i)), createOptions)
		if i < 2 && err != nil || i == 2 && (!apierrors.IsForbidden(err) || !strings.Contains(err.Error(), "exceeded quota: q, requested: pods=1, used: pods=2, limited: pods=2")) {
			t.Errorf("pod %d: got %v, want only pod 2 to exceed the quota", i, err)
		}
	}
}

func TestDefaultClasses(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	c := s.Client("")
	must.Get(c.StorageV1().StorageClasses().Create(t.Context(), &storagev1.StorageClass{
		ObjectMeta: metav1.ObjectMeta{Name: "fast", Annotations: map[string]string{"storageclass.kubernetes.io/is-default-class": "true"}}, Provisioner: "example.com/x",
	}, createOptions))(t)
	claim := must.Get(c.CoreV1().PersistentVolumeClaims("default").Create(t.Context(), &corev1.PersistentVolumeClaim{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec: corev1.PersistentVolumeClaimSpec{AccessModes: []corev1.PersistentVolumeAccessMode{corev1.ReadWriteOnce}, Resources: corev1.VolumeResourceRequirements{
			Requests: corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("1Gi")},
		}},
	}, createOptions))(t)
	if n := claim.Spec.StorageClassName; n == nil || *n != "fast" {
		t.Errorf("the PVC's class is %v, want fast", n)
	}
	must.Get(c.NetworkingV1().IngressClasses().Create(t.Context(), &networkingv1.IngressClass{
		ObjectMeta: metav1.ObjectMeta{Name: "web", Annotations: map[string]string{networkingv1.AnnotationIsDefaultIngressClass: "true"}}, Spec: networkingv1.IngressClassSpec{Controller: "example.com/x"},
	}, createOptions))(t)
	ingress := must.Get(c.NetworkingV1().Ingresses("default").Create(t.Context(), &networkingv1.Ingress{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec: networkingv1.IngressSpec{DefaultBackend: &networkingv1.IngressBackend{Service: &networkingv1.IngressServiceBackend{
			Name: "x", Port: networkingv1.ServiceBackendPort{Number: 80},
		}}},
	}, createOptions))(t)
	if n := ingress.Spec.IngressClassName; n == nil || *n != "web" {
		t.Errorf("the Ingress's class is %v, want web", n)
	}
}

// Troupe's own controllers do not write through the REST API, but LimitRanges and quotas must still apply.
func TestAdmissionAppliesToPodsOfControllers(t *testing.T) {
	t.Parallel()
	s := apiservertest.StartControl(t, echo{})
	c := s.Client("")
	must.Get(c.CoreV1().LimitRanges("default").Create(t.Context(), &corev1.LimitRange{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec:       corev1.LimitRangeSpec{Limits: []corev1.LimitRangeItem{{Type: corev1.LimitTypeContainer, DefaultRequest: cpuResources("100m")}}},
	}, createOptions))(t)
	limit := corev1.ResourceList{corev1.ResourcePods: resource.MustParse("2")}
	q := must.Get(c.CoreV1().ResourceQuotas("default").Create(t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "q"}, Spec: corev1.ResourceQuotaSpec{Hard: limit}}, createOptions))(t)
	// Wait for the quota controller: a recount between admission and commit would miss the admitted pod.
	for deadline := time.Now().Add(time.Minute); len(q.Status.Used) == 0; time.Sleep(50 * time.Millisecond) {
		if q = must.Get(c.CoreV1().ResourceQuotas("default").Get(t.Context(), "q", metav1.GetOptions{}))(t); time.Now().After(deadline) {
			t.Fatalf("the quota is not counted: %+v", q.Status)
		}
	}
	p := pod("")
	p.Labels = map[string]string{"app": "a"}
	must.Get(c.CoreV1().ReplicationControllers("default").Create(t.Context(), &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec:       corev1.ReplicationControllerSpec{Replicas: new(int32(3)), Selector: p.Labels, Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: p.Labels}, Spec: p.Spec}},
	}, createOptions))(t)
	for deadline := time.Now().Add(time.Minute); ; time.Sleep(50 * time.Millisecond) {
		rc := must.Get(c.CoreV1().ReplicationControllers("default").Get(t.Context(), "a", metav1.GetOptions{}))(t)
		if len(rc.Status.Conditions) > 0 && rc.Status.Replicas == 2 {
			if message := rc.Status.Conditions[0].Message; !strings.Contains(message, "exceeded quota: q") {
				t.Errorf("the third pod's failure is %q, want an exceeded quota", message)
			}
			break
		}
		if time.Now().After(deadline) {
			t.Fatalf("status %+v; want 2 replicas and a failure condition", rc.Status)
		}
	}
	for _, p := range must.Get(c.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{}))(t).Items {
		if got := p.Spec.Containers[0].Resources.Requests.Cpu().String(); got != "100m" || p.Status.QOSClass != corev1.PodQOSBurstable || p.Spec.Priority == nil {
			t.Errorf("%s requests %s, is %s and has the priority %v; want 100m, Burstable and a priority", p.Name, got, p.Status.QOSClass, p.Spec.Priority)
		}
	}
}

// Controllers submit pods in batches. A recount of the quota would miss pods that are admitted but not yet written, so
// only one is admitted. The others are not refused: the controller retries them. s.Admit is their path through
// admission. The quota of 9 would fit all three pods.
func TestUnderAQuotaOnePodIsAdmittedAtATime(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	batch := make([]command.Change, 3)
	for i := range batch {
		p := pod(fmt.Sprint("p", i))
		p.Namespace = "default"
		kubescheme.Scheme.Default(p)
		batch[i] = command.Change{Op: command.Create, Key: api.KeyOf(p), Object: p}
	}
	if admitted, _, reasons := s.Admit(t.Context(), batch); len(admitted) != 3 {
		t.Fatalf("without a quota %d pass: %v", len(admitted), reasons)
	}
	quotas, limit := s.Client("").CoreV1().ResourceQuotas("default"), corev1.ResourceList{corev1.ResourcePods: resource.MustParse("9")}
	q := must.Get(quotas.Create(t.Context(), &corev1.ResourceQuota{ObjectMeta: metav1.ObjectMeta{Name: "q"}, Spec: corev1.ResourceQuotaSpec{Hard: limit}}, createOptions))(t)
	q.Status = corev1.ResourceQuotaStatus{Hard: limit, Used: corev1.ResourceList{corev1.ResourcePods: resource.MustParse("0")}}
	must.Get(quotas.UpdateStatus(t.Context(), q, metav1.UpdateOptions{}))(t)
	admitted, refused, reasons := s.Admit(t.Context(), batch)
	used := must.Get(quotas.Get(t.Context(), "q", metav1.GetOptions{}))(t).Status.Used
	if len(admitted) != 1 || len(refused) != 0 || used.Pods().Value() != 1 {
		t.Errorf("%d admitted, %s counted, refused: %v; want 1, 1 and none", len(admitted), used.Pods(), reasons)
	}
}
