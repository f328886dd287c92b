package kubectl

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime/schema"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/apimachinery/pkg/util/wait"
	"k8s.io/cli-runtime/pkg/resource"
	"k8s.io/kubectl/pkg/cmd/apply"
	cmdutil "k8s.io/kubectl/pkg/cmd/util"
	"k8s.io/kubectl/pkg/validation"
)

const (
	kindWait  = 10 * time.Second // for what was just defined
	kindAgain = 50 * time.Millisecond
)

// applyWithKinds runs kubectl's apply, which looks up all kinds before it writes the
// first object, and then applies what it has left out because its kind was only defined
// by the same manifests.
func applyWithKinds(f cmdutil.Factory, o *apply.ApplyOptions) error {
	if o.DryRunStrategy != cmdutil.DryRunNone || o.ApplySet != nil { // nothing gets defined; a set is written as a whole
		return o.Run()
	}
	read := &documents{Schema: o.Validator}
	o.Validator = read
	finish := o.PostProcessorFn
	o.PostProcessorFn = nil
	failed := o.Run()
	if failed == nil {
		return finish()
	}
	first, err := o.GetObjects() // those that it has read
	if err != nil {
		return failed
	}
	late, others := read.late(first, failed)
	if len(late) == 0 || !served(o.Mapper, late) {
		return failed
	}
	b := f.NewBuilder().Unstructured().Schema(read.Schema).ContinueOnError().NamespaceParam(o.Namespace).DefaultNamespace()
	if o.EnforceNamespace {
		b.RequireNamespace()
	}
	var text bytes.Buffer
	for _, d := range late {
		text.Write(d.text)
	}
	rest, err := b.Stream(&text, "objects of new kinds").LabelSelectorParam(o.Selector).Flatten().Do().Infos()
	if err != nil {
		others = append(others, err)
	}
	if len(rest) > 0 {
		o.SetObjects(rest)
		if err := o.Run(); err != nil {
			others = append(others, err)
		}
	}
	if len(others) == 1 {
		return others[0]
	}
	if len(others) > 1 {
		return utilerrors.NewAggregate(others)
	}
	o.SetObjects(append(first, rest...))
	return finish()
}

// documents keeps what is read on its way to be validated: objects of unknown kinds are
// nowhere else.
type documents struct {
	validation.Schema
	all []document
}

type document struct {
	kind schema.GroupVersionKind
	text []byte // JSON
}

// ValidateBytes implements [validation.Schema].
func (d *documents) ValidateBytes(data []byte) error {
	var is metav1.TypeMeta
	if json.Unmarshal(data, &is) == nil {
		d.all = append(d.all, document{schema.FromAPIVersionAndKind(is.APIVersion, is.Kind), bytes.Clone(data)})
	}
	return d.Schema.ValidateBytes(data)
}

// late are the documents whose kinds the first objects define, and others the errors that
// are not about them.
func (d *documents) late(first []*resource.Info, failed error) (late []document, others []error) {
	defined, known := map[schema.GroupKind]bool{}, map[schema.GroupVersionKind]bool{}
	for _, info := range first {
		known[info.Mapping.GroupVersionKind] = true
		u, ok := info.Object.(*unstructured.Unstructured)
		if !ok || info.Mapping.Resource.GroupResource() != definitions || u.GetUID() == "" { // it was refused
			continue
		}
		group, _, _ := unstructured.NestedString(u.Object, "spec", "group")
		kind, _, _ := unstructured.NestedString(u.Object, "spec", "names", "kind")
		defined[schema.GroupKind{Group: group, Kind: kind}] = true
	}
	errs := []error{failed}
	if all := utilerrors.Aggregate(nil); errors.As(failed, &all) {
		errs = utilerrors.Flatten(all).Errors()
	}
	others = slices.DeleteFunc(errs, func(err error) bool {
		var unknown *meta.NoKindMatchError
		return errors.As(err, &unknown) && defined[unknown.GroupKind]
	})
	late = slices.DeleteFunc(d.all, func(d document) bool { return known[d.kind] || !defined[d.kind.GroupKind()] })
	return late, others
}

var definitions = schema.GroupResource{Group: "apiextensions.k8s.io", Resource: "customresourcedefinitions"}

// served waits until the kinds of all documents are.
func served(kinds meta.RESTMapper, of []document) bool {
	return wait.PollUntilContextTimeout(context.Background(), kindAgain, kindWait, true, func(context.Context) (bool, error) {
		meta.MaybeResetRESTMapper(kinds)
		for _, d := range of {
			if _, err := kinds.RESTMapping(d.kind.GroupKind(), d.kind.Version); meta.IsNoMatchError(err) {
				return false, nil
			} else if err != nil {
				return false, err
			}
		}
		return true, nil
	}) == nil
}
