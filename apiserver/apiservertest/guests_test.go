package apiservertest_test

import (
	"context"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"fmt"
	"net/url"
	"runtime/pprof"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	capi "k8s.io/api/certificates/v1"
	coordinationv1 "k8s.io/api/coordination/v1"
	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/resource"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/util/cert"

	"github.com/troupe-sh/troupe/actors/control/guests"
	"github.com/troupe-sh/troupe/actors/kit/supervise"
	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/cluster/pki"
	"github.com/troupe-sh/troupe/internal/must"
)

// A guest is one of Kubernetes' own controllers, embedded in the agent as an actor. It starts with the first object
// of its kind, and stops when the leader's Raft term ends.
//
// StartControl runs an API server with all controllers, and StartGuests with only the given guests. s.Journal is its
// fake Raft datastore, on which Depose and Elect begin a new term. s.Down and s.Up kill and restart the agent.

const timeout = time.Minute

// guestStatus returns the status of a guest's actor. Its Path is empty unless the guest runs.
func guestStatus(s *apiservertest.Server, name string) (found supervise.Status) {
	for _, a := range s.Actors() {
		if a.Path == "control/controllers/guests/"+name {
			found = a
		}
	}
	return found
}

var template = corev1.PodTemplateSpec{
	ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "a"}},
	Spec:       corev1.PodSpec{RestartPolicy: corev1.RestartPolicyNever, Containers: []corev1.Container{{Name: "c", Image: "i"}}},
}

func TestAGuestBeginsWithItsFirstObject(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	client := s.Client("")
	if a := guestStatus(s, "job"); a.Path != "" {
		t.Errorf("without jobs there is %+v", a)
	}
	completions := int32(3)
	if _, err := client.BatchV1().Jobs("default").Create(t.Context(), &batchv1.Job{
		ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: batchv1.JobSpec{Completions: &completions, Parallelism: &completions, Template: template},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, timeout, "three pods", func() bool {
		pods, err := client.CoreV1().Pods("default").List(t.Context(), metav1.ListOptions{LabelSelector: "job-name=a"})
		return err == nil && len(pods.Items) == 3
	})
	must.Eventually(t, timeout, "the guest reports handled work", func() bool { return guestStatus(s, "job").Handled > 0 })
	if a := guestStatus(s, "statefulset"); a.Path != "" {
		t.Errorf("without stateful sets there is %+v", a)
	}
}

// testGuest returns a guest that may write ConfigMaps and starts with the first Lease.
func testGuest(name string, run func(context.Context, guests.Host)) guests.Guest {
	return guests.Guest{
		Name: name, Why: "a test's", Kinds: []string{"leases.coordination.k8s.io"}, Account: "root-ca-cert-publisher", Package: "github.com/troupe-sh/troupe/apiserver/apiservertest_test",
		New: func(_ context.Context, h guests.Host) (func(context.Context), error) {
			return func(ctx context.Context) { run(ctx, h) }, nil
		},
	}
}

// createLease starts the guests whose Kinds include Leases.
func createLease(t *testing.T, client kubernetes.Interface) {
	t.Helper()
	lease := &coordinationv1.Lease{ObjectMeta: metav1.ObjectMeta{Name: "a"}}
	if _, err := client.CoordinationV1().Leases("default").Create(t.Context(), lease, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
}

func TestPanicRestartsOnlyTheGuest(t *testing.T) {
	var starts atomic.Int32
	s := apiservertest.StartGuests(t, nil, testGuest("clumsy", func(ctx context.Context, _ guests.Host) {
		if starts.Add(1) == 1 {
			var group wait.Group
			defer group.Wait()
			group.Start(func() { // the way Kubernetes' controllers run their workers
				wait.UntilWithContext(ctx, func(context.Context) { panic(errors.New("it fell")) }, time.Hour)
			})
		}
		<-ctx.Done()
	}))
	createLease(t, s.Client(""))
	must.Eventually(t, timeout, "the guest restarts", func() bool { return starts.Load() == 2 })
	a := guestStatus(s, "clumsy")
	if a.Restarts != 1 || !strings.Contains(a.LastFailure, "it fell") || !strings.Contains(a.LastStack, "TestPanicRestartsOnlyTheGuest") {
		t.Errorf("want one restart with the panic and its stack, got %+v", a)
	}
}

func TestAGuestEndsWithTheTerm(t *testing.T) {
	hosts := make(chan guests.Host, 2)
	s := apiservertest.StartGuests(t, nil, append(guests.All, testGuest("late", func(ctx context.Context, h guests.Host) {
		select {
		case hosts <- h:
		case <-ctx.Done():
		}
		<-ctx.Done()
	}))...)
	client := s.Client("")
	createLease(t, client)
	if _, err := client.AppsV1().StatefulSets("default").Create(t.Context(), &appsv1.StatefulSet{
		ObjectMeta: metav1.ObjectMeta{Name: "a"},
		Spec: appsv1.StatefulSetSpec{Selector: &metav1.LabelSelector{MatchLabels: template.Labels}, Template: corev1.PodTemplateSpec{
			ObjectMeta: template.ObjectMeta, Spec: corev1.PodSpec{Containers: template.Spec.Containers},
		}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	h := <-hosts
	write := func(name string) error {
		_, err := h.Client.CoreV1().ConfigMaps("default").Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name}}, metav1.CreateOptions{})
		return err
	}
	if err := write("in-time"); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, timeout, "the set's pod", func() bool {
		_, err := client.CoreV1().Pods("default").Get(t.Context(), "a-0", metav1.GetOptions{})
		return err == nil
	})
	s.Journal.Depose()
	if err := s.Journal.Elect(); err != nil {
		t.Fatal(err)
	}
	<-hosts // of the next term
	if err := write("too-late"); !apierrors.IsServiceUnavailable(err) {
		t.Errorf("a write of a term that is over: %v", err)
	}
	s.Down()
	must.Eventually(t, timeout, "the guests' goroutines exit", func() bool {
		var b strings.Builder
		_ = pprof.Lookup("goroutine").WriteTo(&b, 2)
		return !strings.Contains(b.String(), "pkg/controller/statefulset")
	})
	s.Up()
}

func TestAnEvictionHeedsABudget(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	client := s.Client("")
	one := intstr.FromInt32(1)
	if _, err := client.PolicyV1().PodDisruptionBudgets("default").Create(t.Context(), &policyv1.PodDisruptionBudget{
		ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: policyv1.PodDisruptionBudgetSpec{MinAvailable: &one, Selector: &metav1.LabelSelector{MatchLabels: template.Labels}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	add := func(name string) {
		t.Helper()
		p, err := client.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{
			ObjectMeta: metav1.ObjectMeta{Name: name, Labels: template.Labels}, Spec: corev1.PodSpec{NodeName: "gone", Containers: template.Spec.Containers},
		}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		p.Status = corev1.PodStatus{Phase: corev1.PodRunning, Conditions: []corev1.PodCondition{{Type: corev1.PodReady, Status: corev1.ConditionTrue}}}
		if _, err := client.CoreV1().Pods("default").UpdateStatus(t.Context(), p, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
	}
	// allowed waits for the budget's disruptionsAllowed and currentHealthy.
	allowed := func(want, healthy int32) {
		t.Helper()
		must.Eventually(t, timeout, "the budget is counted", func() bool {
			b, err := client.PolicyV1().PodDisruptionBudgets("default").Get(t.Context(), "a", metav1.GetOptions{})
			return err == nil && b.Status.DisruptionsAllowed == want && b.Status.CurrentHealthy == healthy
		})
	}
	evict := func(name string) error {
		return client.PolicyV1().Evictions("default").Evict(t.Context(), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}})
	}
	add("a")
	allowed(0, 1)
	if err := evict("a"); !apierrors.IsTooManyRequests(err) {
		t.Errorf("the only pod is evicted: %v", err)
	}
	add("b")
	allowed(1, 2)
	if err := evict("a"); err != nil {
		t.Errorf("one of two: %v", err)
	}
}

func TestANamespaceHasItsServiceAccount(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	client := s.Client("")
	must.Eventually(t, timeout, "default in default", func() bool {
		_, err := client.CoreV1().ServiceAccounts("default").Get(t.Context(), "default", metav1.GetOptions{})
		return err == nil
	})
	must.Eventually(t, timeout, "the role edit is aggregated", func() bool {
		r, err := client.RbacV1().ClusterRoles().Get(t.Context(), "edit", metav1.GetOptions{})
		return err == nil && len(r.Rules) > 0
	})
}

func TestAQuotaIsCounted(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	client := s.Client("")
	if _, err := client.CoreV1().ResourceQuotas("default").Create(t.Context(), &corev1.ResourceQuota{
		ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: corev1.ResourceQuotaSpec{Hard: corev1.ResourceList{"pods": resource.MustParse("3"), "count/configmaps": resource.MustParse("9")}},
	}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	if _, err := client.CoreV1().Pods("default").Create(t.Context(), &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Spec: template.Spec}, metav1.CreateOptions{}); err != nil {
		t.Fatal(err)
	}
	must.Eventually(t, timeout, "the pod counts", func() bool {
		q, err := client.CoreV1().ResourceQuotas("default").Get(t.Context(), "a", metav1.GetOptions{})
		used := q.Status.Used["pods"]
		return err == nil && used.Value() == 1
	})
}

func TestAnApprovedRequestIsSigned(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	requests := s.Client("").CertificatesV1().CertificateSigningRequests()
	key, err := pki.NewKey()
	if err != nil {
		t.Fatal(err)
	}
	createCSR := func(name string, signer string, asked x509.CertificateRequest, usages ...capi.KeyUsage) (*capi.CertificateSigningRequest, error) {
		t.Helper()
		der, err := x509.CreateCertificateRequest(rand.Reader, &asked, key)
		if err != nil {
			t.Fatal(err)
		}
		return requests.Create(t.Context(), &capi.CertificateSigningRequest{ObjectMeta: metav1.ObjectMeta{Name: name}, Spec: capi.CertificateSigningRequestSpec{
			SignerName: signer, Usages: usages, Request: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: der}),
		}}, metav1.CreateOptions{})
	}
	node := pkix.Name{CommonName: "system:node:n7", Organization: []string{"system:nodes"}}
	for signer, asked := range map[string]struct {
		x509.CertificateRequest
		usage capi.KeyUsage
		is    x509.ExtKeyUsage
	}{
		capi.KubeAPIServerClientSignerName:        {x509.CertificateRequest{Subject: pkix.Name{CommonName: "jane"}}, capi.UsageClientAuth, x509.ExtKeyUsageClientAuth},
		capi.KubeAPIServerClientKubeletSignerName: {x509.CertificateRequest{Subject: node}, capi.UsageClientAuth, x509.ExtKeyUsageClientAuth},
		capi.KubeletServingSignerName:             {x509.CertificateRequest{Subject: node, DNSNames: []string{"n7"}}, capi.UsageServerAuth, x509.ExtKeyUsageServerAuth},
	} {
		name := strings.ReplaceAll(signer, "/", ".")
		r, err := createCSR(name, signer, asked.CertificateRequest, asked.usage, capi.UsageDigitalSignature)
		if err != nil {
			t.Fatal(err)
		}
		r.Status.Conditions = []capi.CertificateSigningRequestCondition{{Type: capi.CertificateApproved, Status: corev1.ConditionTrue, Reason: "Test"}}
		// The controller approves a kubelet's request automatically, and may win the race.
		if _, err := requests.UpdateApproval(t.Context(), name, r, metav1.UpdateOptions{}); err != nil && !apierrors.IsConflict(err) {
			t.Fatal(err)
		}
		must.Eventually(t, timeout, "it is signed", func() bool {
			r, err = requests.Get(t.Context(), name, metav1.GetOptions{})
			return err == nil && len(r.Status.Certificate) > 0
		})
		made, err := cert.ParseCertsPEM(r.Status.Certificate)
		if err != nil {
			t.Fatal(err)
		}
		ca := x509.NewCertPool()
		ca.AddCert(s.CA.Certificate())
		if _, err := made[0].Verify(x509.VerifyOptions{Roots: ca, KeyUsages: []x509.ExtKeyUsage{asked.is}}); err != nil || made[0].Subject.CommonName != asked.Subject.CommonName {
			t.Errorf("%s: %s: %v", signer, made[0].Subject, err)
		}
	}

	next, err := pki.NewCA("next", time.Now())
	if err != nil {
		t.Fatal(err)
	}
	s.ReplaceCA(next)
	attempt := 0
	must.Eventually(t, timeout, "the signer uses the new CA", func() bool {
		attempt++
		name := fmt.Sprint("after-", attempt)
		r, err := createCSR(name, capi.KubeAPIServerClientSignerName, x509.CertificateRequest{Subject: pkix.Name{CommonName: "jane"}}, capi.UsageClientAuth)
		if err == nil {
			r.Status.Conditions = []capi.CertificateSigningRequestCondition{{Type: capi.CertificateApproved, Status: corev1.ConditionTrue, Reason: "Test"}}
			_, err = requests.UpdateApproval(t.Context(), name, r, metav1.UpdateOptions{})
		}
		if err != nil {
			t.Fatal(err)
		}
		must.Eventually(t, timeout, "it is signed", func() bool {
			r, err = requests.Get(t.Context(), name, metav1.GetOptions{})
			return err == nil && len(r.Status.Certificate) > 0
		})
		made, err := cert.ParseCertsPEM(r.Status.Certificate)
		return err == nil && made[0].CheckSignatureFrom(next.Certificate()) == nil
	})

	machine, err := url.Parse("troupe://" + s.CA.Cluster() + "/server/n1/00000000-0000-8000-8000-000000000000")
	if err != nil {
		t.Fatal(err)
	}
	_, err = createCSR("machine", capi.KubeAPIServerClientSignerName, x509.CertificateRequest{Subject: pkix.Name{CommonName: "jane"}, URIs: []*url.URL{machine}}, capi.UsageClientAuth)
	if !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.request: Forbidden: the URI troupe://") {
		t.Errorf("a request for a Troupe node's identity returned %v, want Invalid", err)
	}
}
