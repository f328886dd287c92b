package apiserver_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	policyv1 "k8s.io/api/policy/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/kubernetes"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/command"
	"github.com/troupe-sh/troupe/internal/must"
)

// startAPIServer (common_test.go) has only the namespace default. It runs no controllers and no node, so nothing
// removes finalizers or finishes a pod's termination. s.Must and s.Change write directly to the journal (the
// datastore), whose revision is s.Journal.Hub().Seq().

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"}, Data: map[string]string{"a": "1"}}
}

func pod(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default", Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "main", Image: "busybox"}}},
	}
}

func controller(name string) *corev1.ReplicationController {
	return &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Name: name, Namespace: "default"},
		Spec: corev1.ReplicationControllerSpec{
			Replicas: ptr.To(int32(2)),
			Template: &corev1.PodTemplateSpec{
				ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}},
				Spec:       pod(name).Spec,
			},
		},
	}
}

var createOptions = metav1.CreateOptions{}

func TestObjectsAreCreatedReadChangedAndDeleted(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	for _, contentType := range []string{runtime.ContentTypeJSON, runtime.ContentTypeProtobuf} {
		t.Run(contentType, func(t *testing.T) {
			ctx := t.Context()
			maps := s.Client(contentType).CoreV1().ConfigMaps("default")
			name := strings.ReplaceAll(contentType[strings.LastIndex(contentType, "/")+1:], ".", "-")
			created := must.Get(maps.Create(ctx, configMap(name), createOptions))(t)
			if created.UID == "" || created.ResourceVersion == "" || created.CreationTimestamp.IsZero() {
				t.Errorf("the UID, version or creation time is missing: %+v", created.ObjectMeta)
			}
			if _, err := maps.Create(ctx, configMap(name), createOptions); !apierrors.IsAlreadyExists(err) || err.Error() != fmt.Sprintf("configmaps %q already exists", name) {
				t.Errorf("a duplicate name: got %v, want AlreadyExists", err)
			}
			copied := created.DeepCopy()
			copied.Name += "-copy"
			if _, err := maps.Create(ctx, copied, createOptions); err == nil || !strings.Contains(err.Error(), "resourceVersion should not be set") {
				t.Errorf("a create with a version: %v", err)
			}
			created.Data["b"] = "2"
			changed := must.Get(maps.Update(ctx, created, metav1.UpdateOptions{}))(t)
			if changed.Data["b"] != "2" || changed.ResourceVersion == created.ResourceVersion || changed.UID != created.UID {
				t.Errorf("updated to %+v", changed)
			}
			if _, err := maps.Update(ctx, created, metav1.UpdateOptions{}); !apierrors.IsConflict(err) || !strings.Contains(err.Error(), "the object has been modified; please apply your changes to the latest version") {
				t.Errorf("an update of an old version: %v", err)
			}
			same := must.Get(maps.Update(ctx, changed, metav1.UpdateOptions{}))(t)
			if same.ResourceVersion != changed.ResourceVersion {
				t.Error("an update that changes nothing made a new version")
			}
			got := must.Get(maps.Get(ctx, name, metav1.GetOptions{}))(t)
			if got.ResourceVersion != changed.ResourceVersion || got.Data["b"] != "2" {
				t.Errorf("read %+v, want the updated object", got)
			}
			for kind, patch := range map[types.PatchType]string{
				types.JSONPatchType:           `[{"op":"add","path":"/data/j","value":"1"}]`,
				types.MergePatchType:          `{"data":{"m":"1","a":null}}`,
				types.StrategicMergePatchType: `{"data":{"s":"1"}}`,
			} {
				if _, err := maps.Patch(ctx, name, kind, []byte(patch), metav1.PatchOptions{}); err != nil {
					t.Errorf("%s: %v", kind, err)
				}
			}
			got = must.Get(maps.Get(ctx, name, metav1.GetOptions{}))(t)
			if got.Data["j"] != "1" || got.Data["m"] != "1" || got.Data["s"] != "1" || got.Data["a"] != "" {
				t.Errorf("patched to %v", got.Data)
			}
			if err := maps.Delete(ctx, name, metav1.DeleteOptions{Preconditions: metav1.NewUIDPreconditions("another")}); !apierrors.IsConflict(err) {
				t.Errorf("delete of another UID: %v", err)
			}
			if err := maps.Delete(ctx, name, metav1.DeleteOptions{}); err != nil {
				t.Error(err)
			}
			if _, err := maps.Get(ctx, name, metav1.GetOptions{}); !apierrors.IsNotFound(err) || err.Error() != fmt.Sprintf("configmaps %q not found", name) {
				t.Errorf("read after delete: %v", err)
			}
			if err := maps.Delete(ctx, name, metav1.DeleteOptions{}); !apierrors.IsNotFound(err) {
				t.Errorf("delete twice: %v", err)
			}
			if _, err := maps.Update(ctx, got, metav1.UpdateOptions{}); !apierrors.IsNotFound(err) {
				t.Errorf("update after delete: %v", err)
			}
		})
	}
}

func TestPodsAreDefaultedAndValidated(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	pods := s.Client("").CoreV1().Pods("default")
	p := pod("")
	p.GenerateName = "web-"
	a := must.Get(pods.Create(ctx, p, createOptions))(t)
	b := must.Get(pods.Create(ctx, p, createOptions))(t)
	if !strings.HasPrefix(a.Name, "web-") || a.Name == b.Name || len(a.Name) != len("web-")+5 {
		t.Errorf("generated names %s, %s", a.Name, b.Name)
	}
	if a.Status.Phase != corev1.PodPending || a.Spec.RestartPolicy != corev1.RestartPolicyAlways || a.Spec.TerminationGracePeriodSeconds == nil {
		t.Errorf("defaults are missing: %+v", a)
	}
	wrong := pod("Wrong_Name")
	wrong.Spec.Containers[0].Image = ""
	wrong.Spec.RestartPolicy = "Sometimes"
	_, err := pods.Create(ctx, wrong, createOptions)
	var status apierrors.APIStatus
	if !apierrors.IsInvalid(err) {
		t.Fatalf("a wrong pod: %v", err)
	}
	status = err.(apierrors.APIStatus)
	fields := map[string]bool{}
	for _, c := range status.Status().Details.Causes {
		fields[c.Field] = true
	}
	for _, f := range []string{"metadata.name", "spec.containers[0].image", "spec.restartPolicy"} {
		if !fields[f] {
			t.Errorf("%s is not named in %v", f, err)
		}
	}
	if _, err := pods.Patch(ctx, a.Name, types.MergePatchType, []byte(`{"spec":{"hostNetwork":true}}`), metav1.PatchOptions{}); !apierrors.IsInvalid(err) {
		t.Errorf("changing an immutable field: got %v, want Invalid", err)
	}
	unsupported := pod("apart")
	unsupported.Spec.Volumes = []corev1.Volume{{Name: "data", VolumeSource: corev1.VolumeSource{Cinder: &corev1.CinderVolumeSource{VolumeID: "data"}}}}
	if _, err := pods.Create(ctx, unsupported, createOptions); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.volumes[0].cinder: Forbidden: not supported by Troupe") {
		t.Errorf("a pod with a Cinder volume: %v", err)
	}
	rc := controller("apart")
	rc.Spec.Template.Spec = unsupported.Spec
	if _, err := s.Client("").CoreV1().ReplicationControllers("default").Create(ctx, rc, createOptions); !apierrors.IsInvalid(err) || !strings.Contains(err.Error(), "spec.template.spec.volumes[0].cinder") {
		t.Errorf("a template with a Cinder volume: %v", err)
	}
}

func TestStatusAndSpecAreUpdatedSeparately(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	pods := s.Client("").CoreV1().Pods("default")
	p := must.Get(pods.Create(ctx, pod("a"), createOptions))(t)
	p.Status.Phase = corev1.PodRunning
	p.Labels["x"] = "y"
	p = must.Get(pods.Update(ctx, p, metav1.UpdateOptions{}))(t)
	if p.Status.Phase != corev1.PodPending || p.Labels["x"] != "y" {
		t.Errorf("update: phase %s, labels %v", p.Status.Phase, p.Labels)
	}
	p.Status.Phase = corev1.PodRunning
	p.Spec.Containers[0].Image = "other"
	p = must.Get(pods.UpdateStatus(ctx, p, metav1.UpdateOptions{}))(t)
	if p.Status.Phase != corev1.PodRunning || p.Spec.Containers[0].Image != "busybox" {
		t.Errorf("status update: phase %s, image %s", p.Status.Phase, p.Spec.Containers[0].Image)
	}
	if err := pods.Bind(ctx, &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Target: corev1.ObjectReference{Kind: "Node", Name: "n1"}}, createOptions); err != nil {
		t.Fatal(err)
	}
	p = must.Get(pods.Get(ctx, "a", metav1.GetOptions{}))(t)
	if p.Spec.NodeName != "n1" {
		t.Errorf("bound to %q, want n1", p.Spec.NodeName)
	}
	onNode := must.Get(pods.List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=n1"}))(t)
	if len(onNode.Items) != 1 {
		t.Errorf("%d pods on the node", len(onNode.Items))
	}
	if err := pods.Bind(ctx, &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Target: corev1.ObjectReference{Kind: "Node", Name: "n2"}}, createOptions); !apierrors.IsConflict(err) {
		t.Errorf("bound twice: %v", err)
	}
}

func TestScale(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	controllers := s.Client("").CoreV1().ReplicationControllers("default")
	rc := must.Get(controllers.Create(ctx, controller("web"), createOptions))(t)
	if rc.Generation != 1 || rc.Spec.Selector["app"] != "web" {
		t.Errorf("wrong defaults in %+v", rc)
	}
	scale, err := controllers.GetScale(ctx, "web", metav1.GetOptions{})
	if err != nil || scale.Spec.Replicas != 2 || scale.Status.Selector != "app=web" {
		t.Fatalf("scale %+v: %v", scale, err)
	}
	scale.Spec.Replicas = 5
	if _, err := controllers.UpdateScale(ctx, "web", scale, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	rc = must.Get(controllers.Get(ctx, "web", metav1.GetOptions{}))(t)
	if *rc.Spec.Replicas != 5 || rc.Generation != 2 {
		t.Errorf("%d replicas, generation %d; want 5 and 2", *rc.Spec.Replicas, rc.Generation)
	}
}

func TestServerSideApplyKnowsWhoOwnsAField(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	maps := s.Client("").CoreV1().ConfigMaps("default")
	apply := func(manager, value string, force bool) error {
		body, err := json.Marshal(map[string]any{
			"apiVersion": "v1", "kind": "ConfigMap", "metadata": map[string]any{"name": "a"}, "data": map[string]any{"x": value},
		})
		if err != nil {
			t.Fatal(err)
		}
		_, err = maps.Patch(ctx, "a", types.ApplyPatchType, body, metav1.PatchOptions{FieldManager: manager, Force: &force})
		return err
	}
	if err := apply("one", "1", false); err != nil {
		t.Fatal(err)
	}
	if err := apply("two", "2", false); !apierrors.IsConflict(err) || !strings.Contains(err.Error(), `conflict with "one"`) {
		t.Errorf("another manager's field: got %v, want a conflict", err)
	}
	// With force, two takes over the field.
	if err := apply("two", "2", true); err != nil {
		t.Error(err)
	}
	if got := must.Get(maps.Get(ctx, "a", metav1.GetOptions{}))(t); got.Data["x"] != "2" || len(got.ManagedFields) == 0 {
		t.Errorf("applied %v, managed by %v", got.Data, got.ManagedFields)
	}
}

func TestADryRunWritesNothing(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	client := s.Client("")
	maps := client.CoreV1().ConfigMaps("default")
	dry := []string{metav1.DryRunAll}
	before := s.Journal.Hub().Seq()
	if got := must.Get(maps.Create(ctx, configMap("a"), metav1.CreateOptions{DryRun: dry}))(t); got.UID == "" {
		t.Error("a dry run gives no object")
	}
	elsewhere := configMap("a")
	elsewhere.Namespace = "nowhere"
	if _, err := client.CoreV1().ConfigMaps("nowhere").Create(ctx, elsewhere, metav1.CreateOptions{DryRun: dry}); !apierrors.IsNotFound(err) {
		t.Errorf("a dry run in a namespace that does not exist: %v", err)
	}
	if s.Journal.Hub().Seq() != before {
		t.Error("a dry run wrote to the journal")
	}
	p := pod("waits")
	created := must.Get(client.CoreV1().Pods("default").Create(ctx, p, createOptions))(t)
	created.Annotations = map[string]string{"a": "1"}
	created.Status.Conditions = []corev1.PodCondition{{Type: corev1.PodScheduled, Status: corev1.ConditionFalse}}
	s.Change(command.Change{Op: command.Update, Key: api.KeyOf(created), Object: created})
	if err := client.CoreV1().Pods("default").Bind(ctx, &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Name: "waits", Annotations: map[string]string{"a": "2"}}, Target: corev1.ObjectReference{Kind: "Node", Name: "n"},
	}, metav1.CreateOptions{DryRun: dry}); err != nil {
		t.Error(err)
	}
	if got := must.Get(client.CoreV1().Pods("default").Get(ctx, "waits", metav1.GetOptions{}))(t); got.Annotations["a"] != "1" || got.Status.Conditions[0].Status != corev1.ConditionFalse {
		t.Errorf("a dry run changed what others read: %v %v", got.Annotations, got.Status.Conditions)
	}
	kept := must.Get(maps.Create(ctx, configMap("b"), createOptions))(t)
	if err := maps.Delete(ctx, "b", metav1.DeleteOptions{DryRun: dry}); err != nil {
		t.Error(err)
	}
	kept.Data["a"] = "2"
	if _, err := maps.Update(ctx, kept, metav1.UpdateOptions{DryRun: dry}); err != nil {
		t.Error(err)
	}
	if got := must.Get(maps.Get(ctx, "b", metav1.GetOptions{}))(t); got.Data["a"] != "1" {
		t.Error("a dry run changed an object")
	}
}

func TestDeletion(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	client := s.Client("")
	pods, maps := client.CoreV1().Pods("default"), client.CoreV1().ConfigMaps("default")

	t.Run("an unscheduled pod is deleted immediately", func(t *testing.T) {
		must.Get(pods.Create(ctx, pod("unbound"), createOptions))(t)
		if err := pods.Delete(ctx, "unbound", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		if _, err := pods.Get(ctx, "unbound", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("get after the deletion: got %v, want NotFound", err)
		}
	})
	t.Run("a bound pod gets its grace, which can be shortened", func(t *testing.T) {
		p := pod("bound")
		p.Spec.NodeName = "n1"
		must.Get(pods.Create(ctx, p, createOptions))(t)
		for _, grace := range []*int64{nil, ptr.To(int64(60)), ptr.To(int64(5))} {
			if err := pods.Delete(ctx, "bound", metav1.DeleteOptions{GracePeriodSeconds: grace}); err != nil {
				t.Fatal(err)
			}
			// The first delete applies the default of 30 seconds, which a later one cannot extend.
			want := int64(30)
			if grace != nil && *grace < want {
				want = *grace
			}
			got := must.Get(pods.Get(ctx, "bound", metav1.GetOptions{}))(t)
			if got.DeletionTimestamp == nil || *got.DeletionGracePeriodSeconds != want {
				t.Errorf("deletion at %v, grace %v, want %d", got.DeletionTimestamp, got.DeletionGracePeriodSeconds, want)
			}
		}
		if err := pods.Delete(ctx, "bound", *metav1.NewDeleteOptions(0)); err != nil {
			t.Fatal(err)
		}
		if _, err := pods.Get(ctx, "bound", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("get after the deletion: got %v, want NotFound", err)
		}
	})
	t.Run("a finalizer keeps an object until it is removed", func(t *testing.T) {
		m := configMap("kept")
		m.Finalizers = []string{"example.com/hold"}
		must.Get(maps.Create(ctx, m, createOptions))(t)
		if err := maps.Delete(ctx, "kept", metav1.DeleteOptions{}); err != nil {
			t.Fatal(err)
		}
		got := must.Get(maps.Get(ctx, "kept", metav1.GetOptions{}))(t)
		if got.DeletionTimestamp == nil {
			t.Error("no deletionTimestamp")
		}
		got.Finalizers = nil
		if _, err := maps.Update(ctx, got, metav1.UpdateOptions{}); err != nil {
			t.Fatal(err)
		}
		if _, err := maps.Get(ctx, "kept", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			t.Errorf("get after the deletion: got %v, want NotFound", err)
		}
	})
	t.Run("the propagation policy adds its finalizer", func(t *testing.T) {
		for policy, finalizer := range map[metav1.DeletionPropagation]string{
			metav1.DeletePropagationForeground: metav1.FinalizerDeleteDependents,
			metav1.DeletePropagationOrphan:     metav1.FinalizerOrphanDependents,
		} {
			name := strings.ToLower(string(policy))
			must.Get(maps.Create(ctx, configMap(name), createOptions))(t)
			if err := maps.Delete(ctx, name, metav1.DeleteOptions{PropagationPolicy: &policy}); err != nil {
				t.Fatal(err)
			}
			got := must.Get(maps.Get(ctx, name, metav1.GetOptions{}))(t)
			if got.DeletionTimestamp == nil || len(got.Finalizers) != 1 || got.Finalizers[0] != finalizer {
				t.Errorf("%s: deletionTimestamp %v, finalizers %v", policy, got.DeletionTimestamp, got.Finalizers)
			}
		}
	})
	t.Run("a collection is deleted by selector", func(t *testing.T) {
		for i := range 5 {
			m := configMap(fmt.Sprintf("some-%d", i))
			m.Labels = map[string]string{"odd": fmt.Sprint(i % 2)}
			must.Get(maps.Create(ctx, m, createOptions))(t)
		}
		if err := maps.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "odd=1"}); err != nil {
			t.Fatal(err)
		}
		left := must.Get(maps.List(ctx, metav1.ListOptions{LabelSelector: "odd"}))(t)
		if len(left.Items) != 3 {
			t.Errorf("%d ConfigMaps are left, want 3", len(left.Items))
		}
	})
}

func TestNamespaces(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	client := s.Client("")
	create := func(namespace string) error {
		m := configMap("a")
		m.Namespace = namespace
		_, err := client.CoreV1().ConfigMaps(namespace).Create(ctx, m, createOptions)
		return err
	}
	if err := create("dev"); !apierrors.IsNotFound(err) || err.Error() != `namespaces "dev" not found` {
		t.Errorf("in a namespace that does not exist: %v", err)
	}
	ns := must.Get(client.CoreV1().Namespaces().Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "dev"}}, createOptions))(t)
	if ns.Status.Phase != corev1.NamespaceActive || len(ns.Spec.Finalizers) != 1 || ns.Labels[corev1.LabelMetadataName] != "dev" {
		t.Errorf("wrong defaults in %+v", ns)
	}
	if err := create("dev"); err != nil {
		t.Error(err)
	}
	if err := client.CoreV1().Namespaces().Delete(ctx, "dev", metav1.DeleteOptions{}); err != nil {
		t.Fatal(err)
	}
	ns = must.Get(client.CoreV1().Namespaces().Get(ctx, "dev", metav1.GetOptions{}))(t)
	if ns.Status.Phase != corev1.NamespaceTerminating || ns.DeletionTimestamp == nil {
		t.Errorf("the deleted namespace has %+v, want Terminating", ns.Status)
	}
	m := configMap("b")
	m.Namespace = "dev"
	_, err := client.CoreV1().ConfigMaps("dev").Create(ctx, m, createOptions)
	if !apierrors.HasStatusCause(err, corev1.NamespaceTerminatingCause) || !strings.Contains(err.Error(), "because it is being terminated") {
		t.Errorf("in a terminating namespace: %v", err)
	}
	ns.Spec.Finalizers = nil
	if _, err := client.CoreV1().Namespaces().Finalize(ctx, ns, metav1.UpdateOptions{}); err != nil {
		t.Fatal(err)
	}
	if err := client.CoreV1().Namespaces().Delete(ctx, "dev", metav1.DeleteOptions{}); err != nil && !apierrors.IsNotFound(err) {
		t.Error(err)
	}
	if _, err := client.CoreV1().Namespaces().Get(ctx, "dev", metav1.GetOptions{}); !apierrors.IsNotFound(err) {
		t.Errorf("the finalized namespace: got %v, want NotFound", err)
	}
	if err := client.CoreV1().Namespaces().Delete(ctx, "default", metav1.DeleteOptions{}); !apierrors.IsForbidden(err) {
		t.Errorf("deleting the namespace default: got %v, want Forbidden", err)
	}
}

func TestManyWritersOfOneObjectLoseNothing(t *testing.T) {
	t.Parallel()
	s, ctx := startAPIServer(t), t.Context()
	maps := s.Client("").CoreV1().ConfigMaps("default")
	must.Get(maps.Create(ctx, configMap("shared"), createOptions))(t)
	const writers = 20
	errs := make(chan error, writers)
	for i := range writers {
		go func() {
			_, err := maps.Patch(ctx, "shared", types.MergePatchType, fmt.Appendf(nil, `{"data":{"w%d":"x"}}`, i), metav1.PatchOptions{})
			errs <- err
		}()
	}
	for range writers {
		if err := <-errs; err != nil {
			t.Error(err)
		}
	}
	got := must.Get(maps.Get(ctx, "shared", metav1.GetOptions{}))(t)
	if len(got.Data) != writers+1 {
		t.Errorf("%d of %d writes are there", len(got.Data)-1, writers)
	}
}

// bind sets a pod's node as the scheduler does, bypassing the REST API.
func bind(t testing.TB, s interface {
	Change(command.Change) api.Object
}, client kubernetes.Interface, name, node string,
) {
	t.Helper()
	p := must.Get(client.CoreV1().Pods("default").Get(context.Background(), name, metav1.GetOptions{}))(t)
	p.Spec.NodeName = node
	s.Change(command.Change{Op: command.Update, Key: api.KeyOf(p), Object: p})
}

func TestEviction(t *testing.T) {
	t.Parallel()
	s := startAPIServer(t)
	pods := s.Client("").CoreV1().Pods("default")
	for _, phase := range []corev1.PodPhase{corev1.PodPending, corev1.PodRunning} {
		p := pod(strings.ToLower(string(phase)))
		p.Spec.NodeName = "n1" // an unscheduled pod has no grace period
		p.Spec.TerminationGracePeriodSeconds = ptr.To(int64(7))
		p.Status.Phase = phase
		s.Must(p)
		eviction := &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: p.Name, Namespace: "default"}}
		eviction.DeleteOptions = &metav1.DeleteOptions{DryRun: []string{metav1.DryRunAll}}
		if err := pods.EvictV1(t.Context(), eviction); err != nil {
			t.Fatal(err)
		}
		if got := must.Get(pods.Get(t.Context(), p.Name, metav1.GetOptions{}))(t); got.DeletionTimestamp != nil {
			t.Errorf("%s: a dry run deleted it", p.Name)
		}
		eviction.DeleteOptions = nil
		if err := pods.EvictV1(t.Context(), eviction); err != nil {
			t.Fatal(err)
		}
		got := must.Get(pods.Get(t.Context(), p.Name, metav1.GetOptions{}))(t)
		if got.DeletionTimestamp == nil || ptr.Deref(got.DeletionGracePeriodSeconds, 0) != 7 {
			t.Errorf("%s is not being deleted: %+v", p.Name, got.ObjectMeta)
		}
		if c := got.Status.Conditions; len(c) != 1 || c[0].Type != corev1.DisruptionTarget || c[0].Reason != "EvictionByEvictionAPI" {
			t.Errorf("%s: conditions %+v", p.Name, c)
		}
	}
	err := pods.EvictV1(t.Context(), &policyv1.Eviction{ObjectMeta: metav1.ObjectMeta{Name: "none", Namespace: "default"}})
	if !apierrors.IsNotFound(err) {
		t.Errorf("eviction of no pod: %v", err)
	}
}

// The option is for objects that cannot be decoded, and would skip finalizers and admission.
func TestAnUnsafeDeleteRefusesAReadableObject(t *testing.T) {
	t.Parallel()
	configMaps := startAPIServer(t).Client("").CoreV1().ConfigMaps("default")
	must.Get(configMaps.Create(t.Context(), configMap("a"), createOptions))(t)
	err := configMaps.Delete(t.Context(), "a", metav1.DeleteOptions{IgnoreStoreReadErrorWithClusterBreakingPotential: new(true)})
	if !apierrors.IsConflict(err) {
		t.Errorf("got %v, want Conflict", err)
	}
	must.Get(configMaps.Get(t.Context(), "a", metav1.GetOptions{}))(t)
}
