package storage

import (
	"context"
	"fmt"
	"strings"

	"k8s.io/apimachinery/pkg/api/meta"
	metatable "k8s.io/apimachinery/pkg/api/meta/table"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apiserver/pkg/registry/generic"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/api/troupev1"
)

// reader is the part of a generic store that serves get, list and watch.
type reader interface {
	rest.Storage
	rest.Scoper
	rest.SingularNameProvider
	rest.Getter
	rest.Lister
	rest.Watcher
}

// troupeStorages returns the read-only storages of the group troupe.sh.
func troupeStorages(o options) (map[string]rest.Storage, error) {
	all := map[string]rest.Storage{}
	for _, k := range troupev1.Kinds {
		store := &genericregistry.Store{
			NewFunc: func() runtime.Object { return k.New() }, NewListFunc: k.NewList,
			DefaultQualifiedResource:  troupev1.GroupVersion.WithResource(k.Resource).GroupResource(),
			SingularQualifiedResource: troupev1.GroupVersion.WithResource(strings.ToLower(k.Name)).GroupResource(),
			CreateStrategy:            scopeOnly{namespaced: k.Namespaced}, DeleteStrategy: kubescheme.Scheme,
			TableConvertor: TroupeTable{k.New()},
		}
		if err := store.CompleteWithOptions(&generic.StoreOptions{RESTOptions: o}); err != nil {
			return nil, fmt.Errorf("storage of %s: %w", store.DefaultQualifiedResource, err)
		}
		all[k.Resource] = &struct{ reader }{store} // hides the store's write methods
	}
	return all, nil
}

// scopeOnly is the create strategy of a read-only store, which takes only its scope from it.
type scopeOnly struct {
	rest.RESTCreateStrategy
	namespaced bool
}

// NamespaceScoped implements [rest.Scoper].
func (s scopeOnly) NamespaceScoped() bool { return s.namespaced }

// TroupeTable prints the objects that have the same kind as Example.
type TroupeTable struct{ Example troupev1.Any }

// ConvertToTable implements [rest.TableConvertor].
func (t TroupeTable) ConvertToTable(_ context.Context, o, options runtime.Object) (table *metav1.Table, err error) {
	table = &metav1.Table{}
	if options, _ := options.(*metav1.TableOptions); options == nil || !options.NoHeaders {
		table.ColumnDefinitions = []metav1.TableColumnDefinition{{Name: "Name", Type: "string", Format: "name"}}
		for _, c := range append(t.Example.Columns(), troupev1.Column{Name: "Age"}) {
			table.ColumnDefinitions = append(table.ColumnDefinitions, metav1.TableColumnDefinition{Name: c.Name, Type: "string"})
		}
	}
	if list, err := meta.ListAccessor(o); err == nil {
		table.ResourceVersion = list.GetResourceVersion()
		table.Continue = list.GetContinue()
		table.RemainingItemCount = list.GetRemainingItemCount()
	} else {
		table.ResourceVersion = o.(metav1.Object).GetResourceVersion()
	}
	table.Rows, err = metatable.MetaToTableRow(o, func(o runtime.Object, _ metav1.Object, name, age string) ([]any, error) {
		cells := []any{name}
		for _, c := range o.(troupev1.Any).Columns() {
			cells = append(cells, c.Value)
		}
		return append(cells, age), nil
	})
	return table, err
}
