package dashboard

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"go.yaml.in/yaml/v3"
	"google.golang.org/grpc/status"
	appsv1 "k8s.io/api/apps/v1"
	batchv1 "k8s.io/api/batch/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/json"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/messages"
)

// object is the page of one object.
type object struct {
	Kind, Name string
	Namespace  cell
	State      state
	Cause      *cause // nil unless the object has a problem
	Commands   []command
	Why        *reason  // nil: "troupe why" reports no problem, or no more than Cause
	Summary    string   // what "troupe why" reports otherwise
	Notes      []string // of Summary
	Warning    string
	Logs       string       // a link
	App        string       // a link
	Problems   *problemList // of a namespace
	Facts      facts
	Plots      []*plot
	Tables     []table
	Events     objectEvents
	History    changes
	Trace      string // a link
	Source     string // YAML; empty if the object was deleted
}

// fact is a labelled value on an object's page.
type fact struct {
	Name  string
	Cells []cell
}

type facts []fact

// add appends a fact unless it has no value.
func (f *facts) add(name string, cells ...cell) {
	if len(cells) > 0 && !cells[0].empty() {
		*f = append(*f, fact{name, cells})
	}
}

const (
	maxRelated = 50       // of each kind
	maxSource  = 64 << 10 // bytes
)

// object builds the page of the object in the parameter "of". A deleted object still has a page with its events
// and its history.
func (p *Page) object(r *http.Request) (view, error) {
	ctx, ref := r.Context(), r.URL.Query().Get("of")
	key, ok := p.parseKey(ref)
	if !ok {
		return view{}, notFound{fmt.Errorf("invalid object reference %q: use KIND/NAMESPACE/NAME, such as pods/default/web", ref)}
	}
	o, k := p.getObject(key), p.Hub.KindFor(key.Resource)
	body := &object{Kind: k.Kind, Namespace: p.reference(api.Key{Resource: "namespaces", Name: key.Namespace}), Name: key.Name, Trace: traceLink(key)}
	page := view{"object", key.Name + " · " + k.Kind, body}
	history, err := p.readChanges(ctx, &messages.ListChanges{Key: &messages.ObjectKey{Resource: key.Resource, Namespace: key.Namespace, Name: key.Name}}, false, nil, maxChanges)
	if err != nil {
		history.Notes = []string{"The history is unavailable: " + status.Convert(err).Message()}
	}
	body.History = history
	if o == nil {
		body.Events = p.events(key, "")
		if len(history.Table.Rows)+len(body.Events.Table.Rows) == 0 {
			return view{}, notFound{fmt.Errorf("%s not found", key)}
		}
		body.State = state{Level: levelDone, Word: "Deleted"}
		if key.Resource == podResource && p.Hub.viewer.CanReadLogs(key) {
			body.Logs = logsLink(key, "")
		}
		return page, nil
	}
	body.App = appLink(key)
	body.Commands = commandsFor(o)
	why := p.why(ctx, key)
	body.State = stateOf(o, why)
	if verdictOf(why).Level != levelGood {
		tree := p.reasonOf(why, maxCauseDepth)
		tree.Subject.Link = "" // it would link to this very page
		if tree.State.needsAttention() {
			body.Cause = p.causeOf(why)
			tree.omitRepeated(body.Cause)
		}
		repeatsCause := body.Cause != nil && body.Cause.Headline == why.Subject+" "+why.Text
		if !repeatsCause || len(tree.Causes) > 0 {
			body.Why = &tree
		}
	} else if body.State.Word != "" && key.Resource != "namespaces" {
		body.Summary, body.Notes = why.Subject+" "+why.Text, notesOf(why)
	}
	switch o := o.(type) {
	case *corev1.Pod:
		p.describePod(ctx, body, o, why)
	case *corev1.Node:
		p.describeNode(ctx, body, o)
	case *corev1.Namespace:
		body.Problems = p.listProblems(ctx, o.Name)
	case *corev1.Service:
		p.describeService(ctx, body, o)
	case *networkingv1.Ingress:
		p.describeIngress(ctx, body, o)
	case *corev1.PersistentVolumeClaim:
		p.describeClaim(ctx, body, o)
	case *appsv1.Deployment, *appsv1.ReplicaSet, *appsv1.StatefulSet, *appsv1.DaemonSet, *corev1.ReplicationController, *batchv1.Job, *batchv1.CronJob:
		p.describeWorkload(ctx, body, o)
	}
	p.describeMetadata(body, o)
	body.Tables = append(body.Tables, p.ownedTables(ctx, o)...)
	mask := masking.For(p.Hub.view, key)
	if c := conditions(o, mask); len(c.Rows) > 0 {
		body.Tables = append(body.Tables, c)
	}
	body.Events = p.events(key, o.GetUID())
	if body.Source, err = redactedYAML(o, mask); err != nil {
		body.Source = "Cannot show the object as YAML: " + err.Error()
	}
	return page, nil
}

func (p *Page) describeMetadata(v *object, o api.Object) {
	if owner, ok := p.controller(o); ok {
		c := p.reference(owner)
		c.More = p.Hub.KindFor(owner.Resource).Kind
		v.Facts.add("Controlled by", c)
	}
	v.Facts.add("Created", timeCell(o.GetCreationTimestamp().Time))
	var labels []cell
	resource := api.KeyOf(o).Resource
	for _, name := range slices.Sorted(maps.Keys(o.GetLabels())) {
		pair := name + "=" + o.GetLabels()[name]
		label := cell{Text: pair}
		if p.Hub.viewer.CanList(resource, o.GetNamespace()) {
			label.Link = pageURL(resource, "q", pair)
		}
		labels = append(labels, label)
	}
	v.Facts.add("Labels", labels...)
	v.Facts.add("Finalizers", cell{Text: strings.Join(o.GetFinalizers(), ", ")})
}

// conditions lists the status conditions of o. The table is empty for kinds other than those below.
func conditions(o api.Object, mask masking.Filter) table {
	t := table{Caption: "Conditions", Columns: []column{{Name: "Condition"}, {Name: "Status"}, {Name: "Since", Class: "number"}, {Name: "Reason", Class: "text"}}}
	add := func(name, status, reason, message string, since time.Time) {
		t.Rows = append(t.Rows, []cell{{Text: name}, {Text: status}, {Text: age(since)}, {Text: reason, More: mask.Text(message)}})
	}
	switch o := o.(type) {
	case *corev1.Pod:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	case *corev1.Node:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	case *corev1.Namespace:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	case *appsv1.Deployment:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	case *appsv1.ReplicaSet:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	case *corev1.ReplicationController:
		for _, c := range o.Status.Conditions {
			add(string(c.Type), string(c.Status), c.Reason, c.Message, c.LastTransitionTime.Time)
		}
	}
	return t
}

// ownedTables returns a table for each kind of the objects that o owns, directly or through ReplicaSets.
func (p *Page) ownedTables(ctx context.Context, o api.Object) (all []table) {
	owners := []types.UID{o.GetUID()}
	for _, set := range journal.DecodeAllOrSkip[api.Object](p.Hub.Index(api.OwnedBy(o.GetUID()), replicaSetResource)) {
		owners = append(owners, set.GetUID())
	}
	for _, k := range p.Hub.Kinds() {
		var records []*journal.Record
		for _, uid := range owners {
			records = append(records, p.Hub.Index(api.OwnedBy(uid), k.GroupResource().String())...)
		}
		if len(records) > 0 {
			all = append(all, p.relatedTable(ctx, plural(k)+" that it owns", records))
		}
	}
	return all
}

// relatedTable returns a table of objects of one kind. Those whose status looks unhealthy come first.
func (p *Page) relatedTable(ctx context.Context, caption string, records []*journal.Record) table {
	t := table{Caption: caption, Empty: "None.", Columns: []column{{Name: "Name"}, {Name: "State", Class: "status"}, {Name: "Age", Class: "number"}}}
	if len(records) > maxRelated {
		t.Caption = fmt.Sprintf("%s (the first %d of %s)", caption, maxRelated, formatInt(len(records)))
	}
	objects := journal.DecodeAllOrSkip[api.Object](records)
	slices.SortStableFunc(objects, compareBy(func(o api.Object) int { return -severityRank(phaseOf(o).Level) }))
	objects = objects[:min(len(objects), maxRelated)]
	if len(objects) > 0 && records[0].Key.Resource == podResource {
		pods := make([]*corev1.Pod, len(objects))
		for i, o := range objects {
			pods[i] = o.(*corev1.Pod)
		}
		t.Columns, t.Rows = unsorted(podColumns()), p.podRows(ctx, pods)
		return t
	}
	states := statesOf(ctx, p, objects)
	for i, o := range objects {
		t.Rows = append(t.Rows, []cell{nameCell(o), stateCell(states[i]), {Text: age(o.GetCreationTimestamp().Time)}})
	}
	if !slices.ContainsFunc(states, func(s state) bool { return s.Word != "" }) {
		t.Columns[1].Name = "" // no object has a state, so hide the heading State
	}
	return t
}

// lastApplied is the annotation in which kubectl stores a copy of the object.
const lastApplied = "kubectl.kubernetes.io/last-applied-configuration"

// redactedYAML returns an object as YAML, with a Secret's values redacted.
func redactedYAML(o api.Object, mask masking.Filter) (string, error) {
	o = o.DeepCopyObject().(api.Object)
	o.SetManagedFields(nil)
	if a := o.GetAnnotations(); a != nil {
		delete(a, lastApplied)
	}
	if s, ok := o.(*corev1.Secret); ok {
		s.StringData = map[string]string{}
		for name, v := range s.Data {
			s.StringData[name] = fmt.Sprintf("(%s, not shown)", formatBytes(int64(len(v))))
		}
		s.Data = nil
	}
	o.GetObjectKind().SetGroupVersionKind(api.KindOf(o).GroupVersionKind)
	b, err := toYAML(o, mask)
	if len(b) > maxSource {
		b = append(b[:maxSource], "\n… truncated: \"troupe get -o yaml\" prints the whole object"...)
	}
	return string(b), err
}

// toYAML does not use sigs.k8s.io/yaml, which parses the JSON as YAML and so rejects control characters.
func toYAML(o api.Object, mask masking.Filter) ([]byte, error) {
	data, err := json.Marshal(o)
	if err != nil {
		return nil, err
	}
	var fields map[string]any
	if err := json.Unmarshal(data, &fields); err != nil {
		return nil, err
	}
	if _, isSecret := o.(*corev1.Secret); !isSecret { // a Secret has only placeholders here
		mask.Fields(fields)
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	encoder.CompactSeqIndent()
	if err := encoder.Encode(fields); err != nil {
		return nil, err
	}
	err = encoder.Close()
	return out.Bytes(), err
}
