package deployments

import (
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/kubernetes/pkg/controller/deployment/util"
	"k8s.io/utils/ptr"
)

var epoch = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

func template(v int) corev1.PodTemplateSpec {
	return corev1.PodTemplateSpec{ObjectMeta: metav1.ObjectMeta{Labels: map[string]string{"app": "web"}, Annotations: map[string]string{"v": fmt.Sprint(v)}}}
}

// rolling returns a RollingUpdate Deployment with template version v.
func rolling(v int, replicas, surge, unavailable int32) *appsv1.Deployment {
	return &appsv1.Deployment{
		ObjectMeta: metav1.ObjectMeta{Namespace: "default", Name: "web", UID: "d", Generation: 1},
		Spec: appsv1.DeploymentSpec{
			Replicas: &replicas, Template: template(v), Selector: &metav1.LabelSelector{MatchLabels: map[string]string{"app": "web"}},
			RevisionHistoryLimit: ptr.To[int32](10), ProgressDeadlineSeconds: ptr.To[int32](600),
			Strategy: appsv1.DeploymentStrategy{Type: appsv1.RollingUpdateDeploymentStrategyType, RollingUpdate: &appsv1.RollingUpdateDeployment{
				MaxSurge: ptr.To(intstr.FromInt32(surge)), MaxUnavailable: ptr.To(intstr.FromInt32(unavailable)),
			}},
		},
	}
}

func recreating(v int, replicas int32) *appsv1.Deployment {
	d := rolling(v, replicas, 0, 0)
	d.Spec.Strategy = appsv1.DeploymentStrategy{Type: appsv1.RecreateDeploymentStrategyType}
	return d
}

// set returns the ReplicaSet of template version v.
func set(v int, replicas, available int32) *appsv1.ReplicaSet {
	return &appsv1.ReplicaSet{
		ObjectMeta: metav1.ObjectMeta{
			Namespace: "default", Name: fmt.Sprintf("web-%d", v), UID: types.UID(fmt.Sprint("rs", v)), Generation: 1,
			CreationTimestamp: metav1.NewTime(epoch.Add(time.Duration(v) * time.Minute)),
			Annotations:       map[string]string{util.RevisionAnnotation: fmt.Sprint(v)},
		},
		Spec: appsv1.ReplicaSetSpec{Replicas: &replicas, Template: template(v)},
		Status: appsv1.ReplicaSetStatus{
			Replicas: replicas, ReadyReplicas: available, AvailableReplicas: available, ObservedGeneration: 1, TerminatingReplicas: new(int32),
		},
	}
}

// scaledTo changes a ReplicaSet's replicas and leaves its status stale.
func scaledTo(s *appsv1.ReplicaSet, replicas int32) *appsv1.ReplicaSet {
	s.Spec.Replicas = &replicas
	return s
}

func reconcileOnce(d *appsv1.Deployment, now time.Time, sets ...*appsv1.ReplicaSet) *rollout {
	r := newRollout(d, sets, now)
	r.nameTaken = func(string) bool { return false }
	r.hasPods = func(*appsv1.ReplicaSet) bool { return false }
	r.waitsForOldPods = func() bool { return false }
	r.advance()
	return r
}

// sizes returns the ReplicaSets' replicas, oldest first, followed by those of the one to create.
func sizes(r *rollout) (sizes []int32) {
	for _, set := range r.sets {
		sizes = append(sizes, *set.Spec.Replicas)
	}
	if r.toCreate != nil {
		sizes = append(sizes, *r.toCreate.Spec.Replicas)
	}
	return sizes
}

// Each case is one reconcile of rolling(version, replicas, maxSurge, maxUnavailable) with the ReplicaSets
// set(version, replicas, available). want lists their replicas afterwards.
func TestRolloutSteps(t *testing.T) {
	type sets []*appsv1.ReplicaSet
	for name, c := range map[string]struct {
		d    *appsv1.Deployment
		sets sets
		want []int32
	}{
		"the first replica set gets all":                   {rolling(1, 3, 1, 0), nil, []int32{3}},
		"zero replicas":                                    {rolling(1, 0, 1, 0), nil, []int32{0}},
		"a new template begins with what maxSurge allows":  {rolling(2, 10, 2, 0), sets{set(1, 10, 10)}, []int32{10, 2}},
		"and with nothing without a surge":                 {rolling(2, 10, 0, 2), sets{set(1, 10, 10)}, []int32{10, 0}},
		"a surge takes what the old ones leave":            {rolling(2, 10, 2, 0), sets{set(1, 5, 5), set(2, 0, 0)}, []int32{5, 7}},
		"no more than the surge":                           {rolling(2, 10, 2, 0), sets{set(1, 10, 10), set(2, 2, 0)}, []int32{10, 2}},
		"too many new ones go":                             {rolling(2, 10, 2, 0), sets{set(1, 2, 2), set(2, 11, 0)}, []int32{2, 10}},
		"old ones go for new ones that are available":      {rolling(2, 10, 2, 0), sets{set(1, 10, 10), set(2, 2, 2)}, []int32{8, 2}},
		"or as maxUnavailable allows":                      {rolling(2, 10, 0, 2), sets{set(1, 10, 10), set(2, 0, 0)}, []int32{8, 0}},
		"the unavailable ones first":                       {rolling(2, 10, 0, 2), sets{set(1, 10, 8), set(2, 0, 0)}, []int32{8, 0}},
		"then available ones":                              {rolling(2, 10, 0, 2), sets{set(1, 10, 9), set(2, 0, 0)}, []int32{8, 0}},
		"new ones that are not available count as missing": {rolling(2, 10, 0, 2), sets{set(1, 8, 8), set(2, 2, 0)}, []int32{8, 2}},
		"a template that fails stops at its budget":        {rolling(2, 10, 3, 2), sets{set(1, 8, 8), set(2, 5, 0)}, []int32{8, 5}},
		"of several old ones the oldest go first":          {rolling(3, 4, 1, 1), sets{set(1, 2, 2), set(2, 2, 2), set(3, 1, 1)}, []int32{0, 2, 1}},
		"rolled over, what never became available goes":    {rolling(3, 4, 1, 0), sets{set(1, 4, 4), set(2, 1, 0), set(3, 0, 0)}, []int32{4, 0, 0}},
		"no step while a scale-down is pending":            {rolling(2, 4, 1, 1), sets{scaledTo(set(1, 5, 4), 3), set(2, 1, 0)}, []int32{3, 1}},
		"not even the first step":                          {rolling(2, 4, 1, 1), sets{scaledTo(set(1, 5, 4), 3)}, []int32{3}},
		"rolled back, the old template's set grows again":  {rolling(1, 4, 1, 0), sets{set(1, 2, 2), set(2, 2, 0)}, []int32{3, 2}},
		"done":                                   {rolling(2, 4, 1, 0), sets{set(1, 0, 0), set(2, 4, 4)}, []int32{0, 4}},
		"recreated: first the old ones go":       {recreating(2, 3), sets{set(1, 3, 3)}, []int32{0}},
		"recreated: new ones once they are gone": {recreating(2, 3), sets{set(1, 0, 0)}, []int32{0, 3}},
		"recreated: the first":                   {recreating(1, 3), nil, []int32{3}},
		"recreated: rolled back":                 {recreating(1, 3), sets{set(1, 0, 0), set(2, 3, 3)}, []int32{0, 0}},
		"recreated: the old template's set once they are gone": {recreating(1, 3), sets{set(1, 0, 0), set(2, 0, 0)}, []int32{3, 0}},
	} {
		if got := sizes(reconcileOnce(c.d, epoch, c.sets...)); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

func TestRecreatedPodsWaitForTheLastOldOne(t *testing.T) {
	going := set(1, 0, 0)
	going.Status.Replicas = 1 // a stale status
	if got, want := sizes(reconcileOnce(recreating(2, 3), epoch, going)), []int32{0}; !slices.Equal(got, want) {
		t.Errorf("while the replica set says that it has a pod: %v, want %v", got, want)
	}
	r := newRollout(recreating(2, 3), []*appsv1.ReplicaSet{set(1, 0, 0)}, epoch)
	r.nameTaken = func(string) bool { return false }
	r.hasPods = func(old *appsv1.ReplicaSet) bool { return old.Name == "web-1" }
	r.advance()
	if r.toCreate != nil {
		t.Errorf("a ReplicaSet was created while an old pod stops")
	}
}

// The ReplicaSets have the given sizes when the Deployment changes from was to updated. As in Kubernetes, the new
// replicas plus maxSurge are divided among them in proportion.
func TestAScaledRolloutKeepsItsProportions(t *testing.T) {
	for name, c := range map[string]struct {
		was, updated *appsv1.Deployment
		sizes        []int32 // oldest first
		want         []int32
	}{
		"only one has pods, up":           {rolling(1, 10, 0, 1), rolling(1, 12, 0, 1), []int32{10}, []int32{12}},
		"only one has pods, down":         {rolling(1, 10, 0, 1), rolling(1, 5, 0, 1), []int32{10}, []int32{5}},
		"5 to 10":                         {rolling(2, 5, 0, 1), rolling(2, 10, 0, 1), []int32{3, 2}, []int32{6, 4}},
		"5 to 3":                          {rolling(2, 5, 0, 1), rolling(2, 3, 0, 1), []int32{3, 2}, []int32{2, 1}},
		"9 to 4":                          {rolling(2, 9, 0, 1), rolling(2, 4, 0, 1), []int32{1, 8}, []int32{0, 4}},
		"7 to 10":                         {rolling(3, 7, 0, 1), rolling(3, 10, 0, 1), []int32{2, 3, 2}, []int32{3, 4, 3}},
		"13 to 8":                         {rolling(3, 13, 0, 1), rolling(3, 8, 0, 1), []int32{3, 8, 2}, []int32{2, 5, 1}},
		"what is left goes to the newest": {rolling(3, 3, 0, 1), rolling(3, 4, 0, 1), []int32{1, 1, 1}, []int32{1, 1, 2}},
		"or from the oldest":              {rolling(3, 3, 0, 1), rolling(3, 2, 0, 1), []int32{1, 1, 1}, []int32{0, 1, 1}},
		"no current one yet":              {rolling(2, 4, 0, 1), rolling(3, 5, 0, 1), []int32{2, 2}, []int32{2, 3}},
		"to none":                         {rolling(3, 6, 0, 1), rolling(3, 0, 0, 1), []int32{1, 2, 3}, []int32{0, 0, 0}},
		"with surge":                      {rolling(2, 10, 2, 0), rolling(2, 20, 2, 0), []int32{6, 6}, []int32{11, 11}},
		"another surge":                   {rolling(2, 10, 3, 0), rolling(2, 50, 6, 0), []int32{8, 5}, []int32{34, 22}},
		"with another template":           {rolling(2, 10, 0, 1), rolling(3, 14, 0, 1), []int32{3, 7}, []int32{4, 10}},
	} {
		var sets []*appsv1.ReplicaSet
		for i, n := range c.sizes {
			s := set(i+1, n, n)
			util.SetReplicasAnnotations(s, *c.was.Spec.Replicas, *c.was.Spec.Replicas+util.MaxSurge(*c.was))
			sets = append(sets, s)
		}
		r := reconcileOnce(c.updated, epoch, sets...)
		if got := sizes(r); !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
		if r.rescaled() {
			t.Errorf("%s: the next reconcile scales again", name)
		}
	}
}

func TestScaledRecreateRolloutContinues(t *testing.T) {
	a, b := set(1, 2, 2), set(2, 1, 1)
	for _, s := range []*appsv1.ReplicaSet{a, b} {
		util.SetReplicasAnnotations(s, 3, 3)
	}
	r := reconcileOnce(recreating(2, 5), epoch, a, b)
	for range 3 {
		r = reconcileOnce(recreating(2, 5), epoch, r.sets...)
	}
	if got := sizes(r); got[0] != 0 {
		t.Errorf("the old pods stay: %v", got)
	}
}

func TestReplicaSetsBeyondHistoryLimitAreDeleted(t *testing.T) {
	empty := func(v int) *appsv1.ReplicaSet { return set(v, 0, 0) }
	gone := empty(1)
	gone.DeletionTimestamp = &metav1.Time{Time: epoch}
	unobserved := empty(1)
	unobserved.Generation = 2
	for name, c := range map[string]struct {
		limit int32
		old   []*appsv1.ReplicaSet
		want  []string
	}{
		"the oldest":                  {1, []*appsv1.ReplicaSet{empty(2), empty(1), empty(3)}, []string{"web-1", "web-2"}},
		"none is kept":                {0, []*appsv1.ReplicaSet{empty(1), empty(2)}, []string{"web-1", "web-2"}},
		"all are kept":                {math.MaxInt32, []*appsv1.ReplicaSet{empty(1), empty(2)}, nil},
		"not one with a stale status": {0, []*appsv1.ReplicaSet{unobserved}, nil},
		"not a terminating one":       {0, []*appsv1.ReplicaSet{gone}, nil},
	} {
		d := rolling(9, 1, 1, 0)
		d.Spec.RevisionHistoryLimit = &c.limit
		d.Status = appsv1.DeploymentStatus{Replicas: 1, UpdatedReplicas: 1, AvailableReplicas: 1, ObservedGeneration: 1}
		var got []string
		for _, s := range reconcileOnce(d, epoch, append(c.old, set(9, 1, 1))...).toDelete {
			got = append(got, s.Name)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: %v, want %v", name, got, c.want)
		}
	}
}

// A rollback gives the old ReplicaSet the next revision, 3, and records its previous one. The maximum of 2 replicas
// includes maxSurge.
func TestRevisions(t *testing.T) {
	d := rolling(1, 1, 1, 0)
	d.Annotations = map[string]string{"kubernetes.io/change-cause": "because", corev1.LastAppliedConfigAnnotation: "{}"}
	r := reconcileOnce(d, epoch, set(1, 0, 0), set(2, 1, 1)) // rolled back from 2 to 1
	want := map[string]string{
		util.RevisionAnnotation: "3", util.RevisionHistoryAnnotation: "1", "kubernetes.io/change-cause": "because",
		util.DesiredReplicasAnnotation: "1", util.MaxReplicasAnnotation: "2",
	}
	if diff := cmp.Diff(want, r.current.Annotations); diff != "" || r.deployment.Annotations[util.RevisionAnnotation] != "3" {
		t.Errorf("annotations: %s; of the deployment: %v", diff, r.deployment.Annotations)
	}
	if r = reconcileOnce(rolling(3, 1, 1, 0), epoch, r.sets...); r.toCreate.Annotations[util.RevisionAnnotation] != "4" {
		t.Errorf("the next: %v", r.toCreate.Annotations)
	}
}

func TestNameCollisionChangesTheHash(t *testing.T) {
	d := rolling(1, 1, 1, 0)
	first := reconcileOnce(d, epoch).toCreate.Name
	r := newRollout(d, nil, epoch)
	r.nameTaken = func(name string) bool { return name == first }
	r.advance()
	if r.toCreate != nil || ptr.Deref(r.status.CollisionCount, 0) != 1 {
		t.Fatalf("created %v, collisions %v", r.toCreate, r.status.CollisionCount)
	}
	d.Status = r.status
	if r = reconcileOnce(d, epoch); r.toCreate == nil || r.toCreate.Name == first {
		t.Errorf("created %v after %s was taken", r.toCreate, first)
	}
	hash := r.toCreate.Labels[appsv1.DefaultDeploymentUniqueLabelKey]
	if r.toCreate.Name != "web-"+hash || r.toCreate.Spec.Template.Labels[appsv1.DefaultDeploymentUniqueLabelKey] != hash ||
		r.toCreate.Spec.Selector.MatchLabels[appsv1.DefaultDeploymentUniqueLabelKey] != hash || hash == "" {
		t.Errorf("the hash %q is not everywhere: %+v", hash, r.toCreate)
	}
}

// reason returns the status and reason of the Progressing condition.
func reason(s appsv1.DeploymentStatus) string {
	c := util.GetDeploymentCondition(s, appsv1.DeploymentProgressing)
	if c == nil {
		return ""
	}
	return string(c.Status) + " " + c.Reason
}

func TestProgress(t *testing.T) {
	d := rolling(1, 2, 1, 0)
	d.Spec.ProgressDeadlineSeconds = ptr.To[int32](10)
	now := epoch
	step := func(what, want string, sets ...*appsv1.ReplicaSet) {
		t.Helper()
		r := reconcileOnce(d, now, sets...)
		d.Status = r.status
		if got := reason(r.status); got != want {
			t.Errorf("%s: %q, want %q", what, got, want)
		}
	}
	step("created", "True NewReplicaSetCreated")
	step("its pods are there", "True ReplicaSetUpdated", set(1, 2, 0))
	now = now.Add(9 * time.Second)
	step("one is available", "True ReplicaSetUpdated", set(1, 2, 1))
	now = now.Add(10 * time.Second)
	step("10 s later", "True ReplicaSetUpdated", set(1, 2, 1))
	if rest := reconcileOnce(d, now, set(1, 2, 1)).deadline(); rest != time.Millisecond {
		t.Errorf("requeued after %s, want 1ms", rest)
	}
	now = now.Add(time.Millisecond)
	step("past the deadline", "False ProgressDeadlineExceeded", set(1, 2, 1))
	if rest := reconcileOnce(d, now, set(1, 2, 1)).deadline(); rest != 0 {
		t.Errorf("timed out, but requeued after %s, want 0", rest)
	}
	d.Spec.Paused = true
	step("paused, but timed out", "False ProgressDeadlineExceeded", set(1, 2, 1))
	d.Spec.Paused = false
	step("available after all", "True NewReplicaSetAvailable", set(1, 2, 2))
	now = now.Add(time.Hour)
	step("an hour later", "True NewReplicaSetAvailable", set(1, 2, 1))
	d.Spec.Paused = true
	step("paused", "Unknown DeploymentPaused", set(1, 2, 1))
	now = now.Add(time.Hour)
	step("still paused", "Unknown DeploymentPaused", set(1, 2, 1))
	d.Spec.Paused = false
	step("resumed", "True NewReplicaSetAvailable", set(1, 2, 2))
	d.Spec.Template = template(2)
	step("another template", "True NewReplicaSetCreated", set(1, 2, 2))
	d.Spec.ProgressDeadlineSeconds = ptr.To[int32](math.MaxInt32)
	step("without a deadline", "", set(1, 2, 2), set(2, 1, 0))
	d.Spec.ProgressDeadlineSeconds = ptr.To[int32](10)
	step("again", "True FoundNewReplicaSet", set(1, 2, 2), set(2, 1, 0))
}

// A Deployment keeps reporting a failed ReplicaSet creation after its progress deadline.
func TestCreateFailureOutlastsTheDeadline(t *testing.T) {
	d := rolling(2, 2, 1, 0)
	for _, now := range []time.Time{epoch, epoch.Add(time.Second), epoch.Add(time.Hour), epoch.Add(time.Hour + time.Second)} {
		r := newRollout(d, []*appsv1.ReplicaSet{set(1, 2, 2)}, now)
		r.failure = "no more"
		r.nameTaken = func(string) bool { return false }
		r.advance()
		d.Status = r.status
		if got, want := reason(r.status), "False ReplicaSetCreateError"; got != want {
			t.Errorf("after %s: %q, want %q", now.Sub(epoch), got, want)
		}
	}
}

func TestAPausedRolloutStaysAsItIsAndIsScaled(t *testing.T) {
	d := rolling(2, 4, 1, 0)
	d.Spec.Paused = true
	if r := reconcileOnce(d, epoch, set(1, 4, 4)); r.toCreate != nil || r.status.Replicas != 4 {
		t.Errorf("paused: created %v, status %+v", r.toCreate, r.status)
	}
	if r := reconcileOnce(d, epoch); r.toCreate != nil {
		t.Errorf("paused before it began: created %v", r.toCreate)
	}
	a, b := set(1, 3, 3), set(2, 2, 2)
	for _, s := range []*appsv1.ReplicaSet{a, b} {
		util.SetReplicasAnnotations(s, 4, 5)
	}
	if got, want := sizes(reconcileOnce(d, epoch, a, b)), []int32{3, 2}; !slices.Equal(got, want) {
		t.Errorf("paused amid: %v, want %v", got, want)
	}
	// With maxSurge, the total doubles from 5 to 10.
	d.Spec.Replicas = ptr.To[int32](9)
	if got, want := sizes(reconcileOnce(d, epoch, a, b)), []int32{6, 4}; !slices.Equal(got, want) {
		t.Errorf("paused and scaled: %v, want %v", got, want)
	}
}

func TestStatus(t *testing.T) {
	a, b := set(1, 2, 2), set(2, 2, 1)
	a.Status.Replicas, a.Status.TerminatingReplicas = 3, ptr.To[int32](1)
	b.Status.Conditions = []appsv1.ReplicaSetCondition{{Type: appsv1.ReplicaSetReplicaFailure, Status: corev1.ConditionTrue, Reason: "FailedCreate", Message: "no"}}
	d := rolling(2, 4, 0, 1)
	d.Generation = 7
	s := reconcileOnce(d, epoch, a, b).status
	if s.ObservedGeneration != 7 || s.Replicas != 5 || s.UpdatedReplicas != 2 || s.ReadyReplicas != 3 || s.AvailableReplicas != 3 || s.UnavailableReplicas != 1 || *s.TerminatingReplicas != 1 {
		t.Errorf("status: %+v", s)
	}
	for kind, want := range map[appsv1.DeploymentConditionType]string{appsv1.DeploymentAvailable: "MinimumReplicasAvailable", appsv1.DeploymentReplicaFailure: "FailedCreate"} {
		if c := util.GetDeploymentCondition(s, kind); c == nil || c.Reason != want {
			t.Errorf("%s: %+v", kind, c)
		}
	}
	a.Status.AvailableReplicas = 1
	if c := util.GetDeploymentCondition(reconcileOnce(d, epoch, a, b).status, appsv1.DeploymentAvailable); c.Status != corev1.ConditionFalse || c.Reason != "MinimumReplicasUnavailable" {
		t.Errorf("too few: %+v", c)
	}
}

// TestNoStepBreaksTheBudget runs random rollouts that succeed, fail and are rolled back, with lagging
// ReplicaSets. It checks maxSurge and maxUnavailable against the actual pods.
func TestNoStepBreaksTheBudget(t *testing.T) {
	for seed := range uint64(50) {
		if err := simulateRollouts(rand.New(rand.NewPCG(seed, 0))); err != nil {
			t.Fatalf("seed %d: %v", seed, err)
		}
	}
}

func simulateRollouts(random *rand.Rand) error {
	n, surge := 1+random.Int32N(8), random.Int32N(4)
	d := rolling(1, n, surge, random.Int32N(4)+oneIf(surge == 0))
	least := n - util.MaxUnavailable(*d)
	good := map[string]int32{} // pods that serve, by replica set
	bad := map[string]int32{}  // pods that do not
	var sets []*appsv1.ReplicaSet
	total := func() (total int32) {
		for _, m := range []map[string]int32{good, bad} {
			for _, n := range m {
				total += n
			}
		}
		return total
	}
	serving := func() (total int32) {
		for _, n := range good {
			total += n
		}
		return total
	}
	version, broken := 1, map[string]bool{}
	observed := map[string]int64{}            // the generation
	scalePods := func(s *appsv1.ReplicaSet) { // as a replica set's actor does
		wanted, have := *s.Spec.Replicas, good[s.Name]+bad[s.Name]
		bad[s.Name] += max(0, wanted-have)
		less := max(0, have-wanted)
		fromBad := min(less, bad[s.Name])
		bad[s.Name] -= fromBad
		good[s.Name] -= less - fromBad
		observed[s.Name] = s.Generation
	}
	reportStatus := func(s *appsv1.ReplicaSet) {
		s.Status.Replicas, s.Status.ObservedGeneration = good[s.Name]+bad[s.Name], observed[s.Name]
		s.Status.ReadyReplicas, s.Status.AvailableReplicas = good[s.Name], good[s.Name]
	}
	step := func() error {
		r := reconcileOnce(d, epoch, sets...)
		d.Status = r.status
		r.forEachChanged(func(_, _ *appsv1.ReplicaSet) {})
		sets = r.sets
		if r.toCreate != nil {
			r.toCreate.UID, r.toCreate.CreationTimestamp = types.UID(r.toCreate.Name), metav1.NewTime(epoch.Add(time.Duration(version)*time.Minute))
			sets = append(sets, r.toCreate)
		}
		for _, s := range r.toDelete {
			sets = slices.DeleteFunc(sets, func(o *appsv1.ReplicaSet) bool { return o.UID == s.UID })
		}
		desired := int32(0)
		for _, s := range sets {
			desired += *s.Spec.Replicas
		}
		if most := n + util.MaxSurge(*d); desired > most {
			return fmt.Errorf("%d pods are asked for, %d at most", desired, most)
		}
		return nil
	}
	settled := false
	for range 400 {
		switch random.IntN(8) {
		case 0, 1:
			if err := step(); err != nil {
				return err
			}
		case 2, 3:
			for _, s := range sets {
				if random.IntN(2) == 0 {
					continue
				}
				before := serving()
				if scalePods(s); settled && serving() < min(before, least) {
					return fmt.Errorf("%d pods serve after %s was scaled, %d before, %d at least", serving(), s.Name, before, least)
				}
				if most := n + util.MaxSurge(*d); total() > most {
					return fmt.Errorf("%d pods are there, %d at most", total(), most)
				}
			}
		case 4:
			for _, s := range sets {
				reportStatus(s)
			}
		case 5, 6:
			for _, s := range sets {
				if v := s.Spec.Template.Annotations["v"]; bad[s.Name] > 0 && !broken[v] {
					bad[s.Name]--
					good[s.Name]++
					reportStatus(s) // a pod counts as available only once it is reported
				}
			}
		case 7:
			if random.IntN(6) == 0 && settled {
				if version = 1 + random.IntN(6); random.IntN(3) == 0 {
					broken[fmt.Sprint(version)] = version != 1
				}
				d.Spec.Template = template(version)
				d.Generation++
			}
		}
		settled = settled || serving() >= n
	}
	for range 60 { // the rollout must converge
		if err := step(); err != nil {
			return err
		}
		for _, s := range sets {
			scalePods(s)
			good[s.Name], bad[s.Name] = good[s.Name]+bad[s.Name], 0
			reportStatus(s)
		}
	}
	if s := d.Status; total() != n || s.UpdatedReplicas != n || s.AvailableReplicas != n || s.Replicas != n {
		return fmt.Errorf("in the end %d pods of %d: %+v", total(), n, s)
	}
	return nil
}

func oneIf(b bool) int32 {
	if b {
		return 1
	}
	return 0
}
