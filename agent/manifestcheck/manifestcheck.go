// Package manifestcheck implements "troupe check". It applies objects to a new cluster that exists only
// in this process, and reports the API server's errors and warnings. It then asks the controllers
// and the rules of "troupe why" what would fail.
package manifestcheck

import (
	"context"
	"fmt"
	"log/slog"
	"slices"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"

	"github.com/troupe-sh/troupe/agent/settings"
	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/api/checkreport"
)

// object is a document and its result.
type object struct {
	unstructured.Unstructured
	item *checkreport.Item
	text []byte  // JSON
	key  api.Key // zero if the kind is unknown

	alsoIn string  // the source of an earlier object with the same key
	charts []chart // those that the object installs
}

// warn adds the warnings that the item does not have yet.
func (o *object) warn(warnings ...string) {
	for _, w := range warnings {
		if !slices.Contains(o.item.Warnings, w) {
			o.item.Warnings = append(o.item.Warnings, w)
		}
	}
}

// conclude completes the item of an applied object.
func (o *object) conclude() {
	if o.alsoIn != "" {
		o.item.Warnings = append(o.item.Warnings, fmt.Sprintf("the object is also defined in %s, and the one that is applied last wins: remove one of them", o.alsoIn))
	}
	switch {
	case o.item.Result == checkreport.Skipped && len(o.item.Warnings) == 0: // an unknown kind stays skipped, unless it installs a known add-on
	case len(o.item.Errors) > 0:
		o.item.Result = checkreport.Rejected
	case len(o.item.Warnings) > 0:
		o.item.Result = checkreport.Warned
	default:
		o.item.Result = checkreport.Accepted
	}
}

// Run checks a request against a cluster with the settings s. It uses no file
// and no network. An error means that the check is incomplete.
func Run(ctx context.Context, s *settings.Settings, log *slog.Logger, request checkreport.Request) (*checkreport.Report, error) {
	report := &checkreport.Report{Items: make([]checkreport.Item, len(request.Documents))}
	var objects []*object
	for i, d := range request.Documents {
		o := &object{item: &report.Items[i], text: d.Object}
		if err := o.UnmarshalJSON(d.Object); err != nil {
			return nil, fmt.Errorf("document %d of the request is not an object", i+1)
		}
		*o.item = checkreport.Item{Source: d.Source, APIVersion: o.GetAPIVersion(), Kind: o.GetKind(), Namespace: o.GetNamespace(), Name: o.GetName()}
		objects = append(objects, o)
	}
	// An export from a cluster also contains what built-in controllers have created for its objects, such as
	// ReplicaSets and their pods. Only their owners are checked.
	generated := generatedObjects(objects)
	for _, o := range generated {
		o.item.Result = checkreport.Skipped
	}
	objects = slices.DeleteFunc(objects, func(o *object) bool { return o.item.Result == checkreport.Skipped })
	for _, o := range objects { // before the objects get their default namespace
		o.charts = chartsOf(o, objects)
	}
	if request.SkipUnknown {
		objects, report.Notes = withCharts(objects)
	}
	slices.SortFunc(objects, compareOrder)

	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	c, err := startCluster(s, log, fail)
	if err != nil {
		return nil, err
	}
	defer c.stop()
	a, err := newApplier(c, request)
	if err == nil {
		err = a.applyAll(ctx, objects)
	}
	if err == nil {
		report.Notes = append(notes(objects, len(generated), a.assumedNamespaces), report.Notes...)
		err = c.review(ctx, objects, report)
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx)
	}
	if err != nil {
		return nil, err
	}
	for _, o := range objects {
		o.conclude()
	}
	return report, nil
}
