package sdk_test

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	autoscalingv1 "k8s.io/api/autoscaling/v1"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	applycorev1 "k8s.io/client-go/applyconfigurations/core/v1"
	"k8s.io/utils/ptr"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/sdk"
)

// start runs an API server without controllers, and returns it with an SDK client. s.Must stores an object directly.
func start(t testing.TB) (*apiservertest.Server, *sdk.Client) {
	t.Helper()
	s := apiservertest.Start(t, nil)
	return s, dial(t, s.Socket)
}

func dial(t testing.TB, socket string) *sdk.Client {
	t.Helper()
	c, err := sdk.Dial(socket)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { c.Close() })
	return c
}

func pod(name string) *corev1.Pod {
	return &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name, Labels: map[string]string{"app": name}},
		Spec:       corev1.PodSpec{Containers: []corev1.Container{{Name: "c", Image: "busybox"}}},
	}
}

func configMap(name string) *corev1.ConfigMap {
	return &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name}, Data: map[string]string{"a": "1"}}
}

func controller(name string, replicas int32) *corev1.ReplicationController {
	return &corev1.ReplicationController{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: name},
		Spec: corev1.ReplicationControllerSpec{
			Replicas: &replicas, Selector: map[string]string{"app": name},
			Template: &corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": name}}, Spec: pod(name).Spec},
		},
	}
}

func TestObjectLifecycle(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	wanted := pod("a")
	created := must.Get(pods.Create(ctx, wanted, metav1.CreateOptions{}))(t)
	switch {
	case created.UID == "" || created.ResourceVersion == "":
		t.Errorf("created without UID or version: %v", created.ObjectMeta)
	case created.Spec.RestartPolicy != corev1.RestartPolicyAlways || created.Status.Phase != corev1.PodPending:
		t.Errorf("no defaults: %v", created.Spec)
	case created.Kind != "Pod" || created.APIVersion != "v1":
		t.Errorf("no type: %v", created.TypeMeta)
	// The default field manager is the program's name, here that of the test binary.
	case created.ManagedFields[0].Manager != "sdk.test":
		t.Errorf("managed by %q", created.ManagedFields[0].Manager)
	case wanted.UID != "" || wanted.Kind != "":
		t.Error("Create modified its argument")
	}

	got := must.Get(pods.Get(ctx, "a", metav1.GetOptions{}))(t)
	if got.UID != created.UID {
		t.Error("Get returned another UID")
	}
	got.Labels["tier"] = "web"
	got.Status.Message = "not-by-this-way"
	updated := must.Get(pods.Update(ctx, got, metav1.UpdateOptions{}))(t)
	if updated.Labels["tier"] != "web" || updated.Status.Message != "" {
		t.Errorf("updated: %v, %q", updated.Labels, updated.Status.Message)
	}
	updated.Status.Message, updated.Spec.Containers[0].Image = "by this", "not-by-this-way"
	updated = must.Get(pods.UpdateStatus(ctx, updated, metav1.UpdateOptions{}))(t)
	if updated.Spec.Containers[0].Image != "busybox" || updated.Status.Message != "by this" {
		t.Errorf("status updated: %v, %q", updated.Spec.Containers, updated.Status.Message)
	}
	for kind, patch := range map[types.PatchType]string{
		types.JSONPatchType:           `[{"op":"add","path":"/metadata/labels/x","value":"y"}]`,
		types.MergePatchType:          `{"metadata":{"labels":{"x":"y"}}}`,
		types.StrategicMergePatchType: `{"metadata":{"labels":{"x":"y"}}}`,
	} {
		patched := must.Get(pods.Patch(ctx, "a", kind, []byte(patch), metav1.PatchOptions{}))(t)
		if patched.Labels["x"] != "y" {
			t.Errorf("%s: %v", kind, patched.Labels)
		}
		must.Get(pods.Modify(ctx, "a", func(p *corev1.Pod) error { delete(p.Labels, "x"); return nil }))(t)
	}
	patched := must.Get(pods.Patch(ctx, "a", types.MergePatchType, []byte(`{"status":{"message":"patched"}}`), metav1.PatchOptions{}, "status"))(t)
	if patched.Status.Message != "patched" {
		t.Errorf("status patched: %q", patched.Status.Message)
	}

	if err := pods.Delete(ctx, "a", metav1.DeleteOptions{GracePeriodSeconds: ptr.To[int64](0)}); err != nil {
		t.Fatal(err)
	}
	if _, err := pods.Get(ctx, "a", metav1.GetOptions{}); !errors.Is(err, sdk.ErrNotFound) {
		t.Errorf("Get after Delete: got %v, want ErrNotFound", err)
	}
}

func TestAnObjectWithoutNamespaceAndOneThatNamesItsOwn(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	must.Get(sdk.For[*corev1.Namespace](c).Create(ctx, &corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "other"}}, metav1.CreateOptions{}))(t)
	m := configMap("a")
	m.Namespace = "other"
	all := sdk.For[*corev1.ConfigMap](c)
	created := must.Get(all.Create(ctx, m, metav1.CreateOptions{}))(t)
	must.Get(all.Update(ctx, created, metav1.UpdateOptions{}))(t)
	if l := must.Get(all.List(ctx, metav1.ListOptions{}))(t); len(l.Items) != 1 || l.Items[0].Namespace != "other" || l.Items[0].Kind != "ConfigMap" {
		t.Errorf("listed: %v", l.Items)
	}
}

func TestScale(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	controllers := sdk.For[*corev1.ReplicationController](c).Namespace("default")
	must.Get(controllers.Create(ctx, controller("a", 1), metav1.CreateOptions{}))(t)
	scale, err := controllers.Scale(ctx, "a")
	if err != nil || scale.Spec.Replicas != 1 || scale.Status.Selector != "app=a" {
		t.Fatalf("scale = %v, %v; want 1 replica and the selector app=a", scale, err)
	}
	scale.Spec.Replicas = 3
	if scale, err = controllers.UpdateScale(ctx, scale, metav1.UpdateOptions{}); err != nil || scale.Spec.Replicas != 3 {
		t.Fatalf("scale = %v, %v; want 3 replicas", scale, err)
	}
	if got := must.Get(controllers.Get(ctx, "a", metav1.GetOptions{}))(t); *got.Spec.Replicas != 3 {
		t.Errorf("got %d replicas, want 3", *got.Spec.Replicas)
	}
}

// Modify retries after a conflict, but a changed UID would conflict forever. It stops when the object has not changed
// between two attempts.
func TestModifyStopsOnAConflictThatItCauses(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	s.Must(configMap("a"))
	attempts := 0
	modified, err := maps.Modify(t.Context(), "a", func(m *corev1.ConfigMap) error {
		if attempts++; attempts == 1 { // the first conflict is with a real concurrent write
			setValue(t, maps, "a", "2")
		}
		if attempts > 3 {
			return errors.New("again and again")
		}
		m.UID = "another"
		return nil
	})
	if !errors.Is(err, sdk.ErrConflict) || modified != nil || attempts != 2 {
		t.Errorf("after %d attempts: got %v, want ErrConflict after 2", attempts, err)
	}
}

func TestBind(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	waiting := pod("a")
	waiting.Spec.SchedulerName = "mine"
	waiting = must.Get(pods.Create(ctx, waiting, metav1.CreateOptions{}))(t)
	other := waiting.DeepCopy()
	other.UID = "another"
	if err := c.Bind(ctx, other, "n1"); !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("another pod of that name: %v", err)
	}
	if err := c.Bind(ctx, waiting, ""); err == nil || !strings.Contains(err.Error(), "target.name") {
		t.Errorf("to no node: %v", err)
	}
	once := sdk.WithID(ctx, "once")
	for range 2 {
		if err := c.Bind(once, waiting, "n1"); err != nil {
			t.Fatal(err)
		}
	}
	if p := must.Get(pods.Get(ctx, "a", metav1.GetOptions{}))(t); p.Spec.NodeName != "n1" {
		t.Errorf("the pod is on %q, want n1", p.Spec.NodeName)
	}
	if err := c.Bind(ctx, waiting, "n2"); !errors.Is(err, sdk.ErrConflict) || !strings.Contains(err.Error(), `already assigned to node "n1"`) {
		t.Errorf("a second binding: got %v, want ErrConflict", err)
	}
}

// Each error must match only its own error value of the SDK (kind), and also Kubernetes' apierrors function (apiCheck).
// A nil kind must match none of those values. A request can have at most 3 MiB.
func TestRefusals(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx := t.Context()
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	must.Get(maps.Create(ctx, configMap("a"), metav1.CreateOptions{}))(t)
	stale := must.Get(maps.Get(ctx, "a", metav1.GetOptions{}))(t)
	must.Get(maps.Modify(ctx, "a", func(m *corev1.ConfigMap) error { m.Data["a"] = "2"; return nil }))(t)
	for i := range 100 { // a compaction spares that many changes
		s.Must(&corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: fmt.Sprint("filler-", i)}})
	}
	s.Store.Hub().Compact(s.Store.Hub().Seq())
	for name, test := range map[string]struct {
		do       func() error
		kind     error
		wantText string
		apiCheck func(error) bool
	}{
		"no such object": {func() error { _, err := pods.Get(ctx, "b", metav1.GetOptions{}); return err }, sdk.ErrNotFound, `pods "b" not found`, apierrors.IsNotFound},
		"no such namespace": {func() error {
			_, err := maps.Namespace("nowhere").Create(ctx, &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "x"}}, metav1.CreateOptions{})
			return err
		}, sdk.ErrNotFound, `namespaces "nowhere" not found`, apierrors.IsNotFound},
		"it exists": {func() error { _, err := maps.Create(ctx, configMap("a"), metav1.CreateOptions{}); return err }, sdk.ErrAlreadyExists, `configmaps "a" already exists`, apierrors.IsAlreadyExists},
		"stale":     {func() error { _, err := maps.Update(ctx, stale, metav1.UpdateOptions{}); return err }, sdk.ErrConflict, "the object has been modified", apierrors.IsConflict},
		"a precondition": {func() error {
			return maps.Delete(ctx, "a", metav1.DeleteOptions{Preconditions: &metav1.Preconditions{UID: ptr.To[types.UID]("x")}})
		}, sdk.ErrConflict, "UID", apierrors.IsConflict},
		"invalid": {func() error {
			p := pod("b")
			p.Spec.Containers[0].Image = ""
			p.Spec.Containers[0].Name = "Ü"
			_, err := pods.Create(ctx, p, metav1.CreateOptions{})
			var refused *sdk.Error
			if errors.As(err, &refused) {
				fields := []string{}
				for _, cause := range refused.Causes() {
					fields = append(fields, cause.Field)
				}
				if !slices.Equal(fields, []string{"spec.containers[0].name", "spec.containers[0].image"}) {
					t.Errorf("causes at %v", fields)
				}
			}
			return err
		}, sdk.ErrInvalid, `Pod "b" is invalid`, apierrors.IsInvalid},
		"forbidden": {func() error {
			return sdk.For[*corev1.Namespace](c).Delete(ctx, "default", metav1.DeleteOptions{})
		}, sdk.ErrForbidden, "may not be deleted", apierrors.IsForbidden},
		"an invalid selector": {func() error { _, err := pods.List(ctx, metav1.ListOptions{LabelSelector: "!!"}); return err }, sdk.ErrBadRequest, "", apierrors.IsBadRequest},
		"a version that is gone": {func() error {
			_, err := maps.List(ctx, metav1.ListOptions{ResourceVersion: stale.ResourceVersion, ResourceVersionMatch: metav1.ResourceVersionMatchExact})
			return err
		}, sdk.ErrGone, "no longer available", apierrors.IsResourceExpired},
		"an object too large": {func() error {
			m := configMap("big")
			m.Data["a"] = strings.Repeat("x", 3<<20)
			_, err := maps.Create(ctx, m, metav1.CreateOptions{})
			return err
		}, nil, "", apierrors.IsRequestEntityTooLargeError},
		"no namespace": {func() error { _, err := maps.Namespace("").Get(ctx, "a", metav1.GetOptions{}); return err }, sdk.ErrBadRequest, "ConfigMap is namespaced: specify a namespace", nil},
		"a namespace for a cluster-scoped kind": {func() error {
			_, err := sdk.For[*corev1.Node](c).Namespace("x").Get(ctx, "a", metav1.GetOptions{})
			return err
		}, sdk.ErrBadRequest, `Node is cluster-scoped, but namespace "x" was specified`, nil},
		"a name that is a path": {func() error { _, err := maps.Get(ctx, "a/status", metav1.GetOptions{}); return err }, sdk.ErrBadRequest, "may not contain '/'", nil},
		"an unserved kind":      {func() error { _, err := sdk.For[*autoscalingv1.Scale](c).List(ctx, metav1.ListOptions{}); return err }, sdk.ErrNotFound, "Troupe does not have", nil},
		"no sub-resource": {func() error {
			_, err := maps.Patch(ctx, "a", types.MergePatchType, []byte(`{}`), metav1.PatchOptions{}, "parts")
			return err
		}, sdk.ErrNotFound, "Troupe does not have configmaps/parts (v1)", nil},
		"a subresource of another type": {func() error {
			_, err := sdk.For[*corev1.ReplicationController](c).Namespace("default").Patch(ctx, "a", types.MergePatchType, []byte(`{}`), metav1.PatchOptions{}, "scale")
			return err
		}, nil, "use UpdateScale", nil},
		"get without a name":    {func() error { _, err := maps.Get(ctx, "", metav1.GetOptions{}); return err }, nil, "get ConfigMap: the name is empty", nil},
		"delete without a name": {func() error { return maps.Delete(ctx, "", metav1.DeleteOptions{}) }, nil, "delete ConfigMap: the name is empty", nil},
		"an invalid patch": {func() error {
			_, err := maps.Patch(ctx, "a", types.MergePatchType, []byte(`{`), metav1.PatchOptions{})
			return err
		}, sdk.ErrBadRequest, "", nil},
		"an unknown patch type": {func() error {
			_, err := maps.Patch(ctx, "a", "text/plain", []byte(`{}`), metav1.PatchOptions{})
			return err
		}, sdk.ErrBadRequest, `does not accept the content type "text/plain"`, nil},
		"an unknown field, strictly": {func() error {
			_, err := maps.Patch(ctx, "a", types.MergePatchType, []byte(`{"dota":{}}`), metav1.PatchOptions{FieldValidation: metav1.FieldValidationStrict})
			return err
		}, sdk.ErrInvalid, `unknown field "dota"`, nil},
	} {
		t.Run(name, func(t *testing.T) {
			err := test.do()
			if err == nil || test.kind != nil && !errors.Is(err, test.kind) || !strings.Contains(err.Error(), test.wantText) {
				t.Errorf("got %v, want one that is %q and says %q", err, test.kind, test.wantText)
			}
			if test.apiCheck != nil && !test.apiCheck(err) {
				t.Errorf("apierrors does not know %v", err)
			}
			for _, kind := range []error{sdk.ErrNotFound, sdk.ErrAlreadyExists, sdk.ErrConflict, sdk.ErrInvalid, sdk.ErrForbidden, sdk.ErrBadRequest, sdk.ErrGone, sdk.ErrTooManyRequests, sdk.ErrUnavailable, sdk.ErrNoAgent, sdk.ErrOutcomeUnknown} {
				if kind != test.kind && errors.Is(err, kind) {
					t.Errorf("%v is also %v", err, kind)
				}
			}
		})
	}
}

// Troupe ignores supplementalGroupsPolicy, and warns about any value but Merge.
func TestWarningsReachTheCaller(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	var received []string
	ctx := sdk.WithWarnings(t.Context(), func(w string) { received = append(received, w) })
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	p := pod("a")
	p.Spec.SecurityContext = &corev1.PodSecurityContext{SupplementalGroupsPolicy: new(corev1.SupplementalGroupsPolicyStrict)}
	must.Get(pods.Create(ctx, p, metav1.CreateOptions{}))(t)
	must.Get(pods.Patch(ctx, "a", types.MergePatchType, []byte(`{"spoc":1}`), metav1.PatchOptions{}))(t)
	warnedAbout := func(part string) bool {
		return slices.ContainsFunc(received, func(w string) bool { return strings.Contains(w, part) })
	}
	if !warnedAbout("spec.securityContext.supplementalGroupsPolicy") || !warnedAbout(`unknown field "spoc"`) {
		t.Errorf("got the warnings %q, want the ignored and the unknown field", received)
	}
}

func TestADryRunWritesNothing(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx, all := t.Context(), []string{metav1.DryRunAll}
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	if m, err := maps.Create(ctx, configMap("a"), metav1.CreateOptions{DryRun: all}); err != nil || m.UID == "" {
		t.Fatalf("dry run = %v, %v; want an object with a UID", m, err)
	}
	if _, err := maps.Get(ctx, "a", metav1.GetOptions{}); !errors.Is(err, sdk.ErrNotFound) {
		t.Errorf("Get after a dry run: got %v, want ErrNotFound", err)
	}
	must.Get(maps.Create(ctx, configMap("a"), metav1.CreateOptions{}))(t)
	if err := maps.Delete(ctx, "a", metav1.DeleteOptions{DryRun: all}); err != nil {
		t.Fatal(err)
	}
	if err := maps.DeleteCollection(ctx, metav1.DeleteOptions{DryRun: all}, metav1.ListOptions{}); err != nil {
		t.Fatal(err)
	}
	m := must.Get(maps.Get(ctx, "a", metav1.GetOptions{}))(t)
	m.Data["a"] = "2"
	if m = must.Get(maps.Update(ctx, m, metav1.UpdateOptions{DryRun: all}))(t); m.Data["a"] != "2" {
		t.Errorf("the dry run returned %v, want the new value", m.Data)
	}
	if m = must.Get(maps.Get(ctx, "a", metav1.GetOptions{}))(t); m.Data["a"] != "1" {
		t.Errorf("the dry run stored %v", m.Data)
	}
}

func TestServerSideApply(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := t.Context()
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	one, two := metav1.ApplyOptions{FieldManager: "one"}, metav1.ApplyOptions{FieldManager: "two"}
	wanted := applycorev1.ConfigMap("a", "default").WithData(map[string]string{"x": "1"})
	if m := must.Get(maps.Apply(ctx, wanted, one))(t); m.Data["x"] != "1" || m.ManagedFields[0].Manager != "one" {
		t.Errorf("Apply returned %v, want x=1 managed by one", m)
	}
	// The same without types, and with the type itself.
	plain := map[string]any{"metadata": map[string]any{"name": "a"}, "data": map[string]any{"x": "2"}}
	_, err := maps.Apply(ctx, plain, two)
	if !errors.Is(err, sdk.ErrConflict) {
		t.Errorf("another manager's field: got %v, want ErrConflict", err)
	}
	var refused *sdk.Error
	if !errors.As(err, &refused) || len(refused.Causes()) != 1 || refused.Causes()[0].Field != ".data.x" {
		t.Errorf("causes: %v", refused)
	}
	two.Force = true
	if m := must.Get(maps.Apply(ctx, plain, two))(t); m.Data["x"] != "2" {
		t.Errorf("forced: %v", m.Data)
	}
	typed := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Name: "a"}, Data: map[string]string{"y": "1"}}
	if m := must.Get(maps.Apply(ctx, typed, one))(t); m.Data["x"] != "2" || m.Data["y"] != "1" {
		t.Errorf("got %v, want the other manager's x=2 and the new y=1", m.Data)
	}
	if _, err := maps.Apply(ctx, map[string]any{}, one); err == nil || !strings.Contains(err.Error(), "metadata.name is missing") {
		t.Errorf("no name: %v", err)
	}
}

func TestListsAndPages(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	ctx := t.Context()
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	const many = 25
	for i := range many {
		m := configMap(fmt.Sprintf("m-%02d", i))
		m.Labels = map[string]string{"even": fmt.Sprint(i%2 == 0)}
		s.Must(m)
	}
	page := must.Get(maps.List(ctx, metav1.ListOptions{Limit: 10}))(t)
	if len(page.Items) != 10 || page.Continue == "" || page.Version == "" || *page.Remaining != many-10 {
		t.Errorf("a page of %d, then %v", len(page.Items), page.Remaining)
	}
	names := func(o metav1.ListOptions) (names []string) {
		for m, err := range maps.All(ctx, o) {
			if err != nil {
				t.Fatal(err)
			}
			if len(names) == 3 { // later pages do not show concurrent writes
				_, _ = maps.Create(ctx, configMap("m-999"), metav1.CreateOptions{})
			}
			names = append(names, m.Name)
		}
		return names
	}
	if got := names(metav1.ListOptions{Limit: 7}); len(got) != many || !slices.IsSorted(got) || got[many-1] != "m-24" {
		t.Errorf("all: %v", got)
	}
	if got := names(metav1.ListOptions{Limit: 5, LabelSelector: "even=true"}); len(got) != 13 {
		t.Errorf("even: %v", got)
	}
	if got := names(metav1.ListOptions{FieldSelector: "metadata.name=m-07"}); !slices.Equal(got, []string{"m-07"}) {
		t.Errorf("by field: %v", got)
	}
	if err := maps.DeleteCollection(ctx, metav1.DeleteOptions{}, metav1.ListOptions{LabelSelector: "even=true"}); err != nil {
		t.Fatal(err)
	}
	if got := names(metav1.ListOptions{}); len(got) != 13 {
		t.Errorf("left: %v, want the 12 odd ones and m-999", got)
	}
	for _, err := range maps.All(ctx, metav1.ListOptions{LabelSelector: "!!"}) {
		if !errors.Is(err, sdk.ErrBadRequest) {
			t.Errorf("an invalid selector: got %v, want ErrBadRequest", err)
		}
	}
}

// The list has 12 MB, well above gRPC's default limit of 4 MiB for one message.
func TestALargeListIsComplete(t *testing.T) {
	t.Parallel()
	s, c := start(t)
	for i := range 12 {
		m := configMap(fmt.Sprintf("m-%02d", i))
		m.Data["a"] = strings.Repeat(string(rune('a'+i)), 1000_000)
		s.Must(m)
	}
	l := must.Get(sdk.For[*corev1.ConfigMap](c).List(t.Context(), metav1.ListOptions{}))(t)
	for i, m := range l.Items {
		if m.Data["a"] != strings.Repeat(string(rune('a'+i)), 1000_000) {
			t.Errorf("%s has the wrong data", m.Name)
		}
	}
	if len(l.Items) != 12 {
		t.Errorf("got %d objects, want 12", len(l.Items))
	}
}

// WithID sets an idempotency key. A repeated call with that key returns its first result and writes nothing.
func TestTheSameWriteUnderOneIDIsDoneOnce(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx := sdk.WithID(t.Context(), "once")
	maps := sdk.For[*corev1.ConfigMap](c).Namespace("default")
	m := configMap("")
	m.GenerateName = "gen-"
	first := must.Get(maps.Create(ctx, m, metav1.CreateOptions{}))(t)
	if again := must.Get(maps.Create(ctx, m, metav1.CreateOptions{}))(t); again.UID != first.UID {
		t.Errorf("created both %s and %s", first.Name, again.Name)
	}
	// An update that carries the version that it read would be a conflict.
	first.Data["a"] = "2"
	written := must.Get(maps.Update(ctx, first, metav1.UpdateOptions{}))(t)
	must.Get(maps.Modify(t.Context(), first.Name, func(m *corev1.ConfigMap) error { m.Data["a"] = "3"; return nil }))(t)
	if again := must.Get(maps.Update(ctx, first, metav1.UpdateOptions{}))(t); again.ResourceVersion != written.ResourceVersion {
		t.Errorf("written as %s, then as %s", written.ResourceVersion, again.ResourceVersion)
	}
	if now := must.Get(maps.Get(t.Context(), first.Name, metav1.GetOptions{}))(t); now.Data["a"] != "3" {
		t.Errorf("the repeated update overwrote a later write: %v", now.Data)
	}
}

func TestUnreachableAgent(t *testing.T) {
	t.Parallel()
	c := dial(t, filepath.Join(t.TempDir(), "none"))
	pods := sdk.For[*corev1.Pod](c).Namespace("default")
	_, read := pods.Get(t.Context(), "a", metav1.GetOptions{})
	_, written := pods.Create(t.Context(), pod("a"), metav1.CreateOptions{})
	_, version := c.Version(t.Context())
	var watched error
	for _, watched = range pods.Watch(t.Context(), metav1.ListOptions{}) {
	}
	for what, err := range map[string]error{"read": read, "written": written, "watched": watched, "version": version} {
		if !errors.Is(err, sdk.ErrNoAgent) || errors.Is(err, sdk.ErrOutcomeUnknown) {
			t.Errorf("%s: error = %v, want ErrNoAgent with a known outcome", what, err)
		}
	}
}

func TestCanceledCall(t *testing.T) {
	t.Parallel()
	_, c := start(t)
	ctx, cancel := context.WithTimeout(t.Context(), -time.Second)
	defer cancel()
	_, err := sdk.For[*corev1.Pod](c).Namespace("default").Create(ctx, pod("a"), metav1.CreateOptions{})
	if !errors.Is(err, context.DeadlineExceeded) || errors.Is(err, sdk.ErrOutcomeUnknown) {
		t.Errorf("got %v, want DeadlineExceeded with a known outcome", err)
	}
}
