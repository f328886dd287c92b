package storage

import (
	"reflect"

	"k8s.io/apimachinery/pkg/runtime/schema"
	genericregistry "k8s.io/apiserver/pkg/registry/generic/registry"
	"k8s.io/apiserver/pkg/registry/rest"
	"k8s.io/kubernetes/pkg/printers"
	printersinternal "k8s.io/kubernetes/pkg/printers/internalversion"
	printerstorage "k8s.io/kubernetes/pkg/printers/storage"
)

// Columns generates the tables that kubectl and the dashboard show.
var Columns printers.TableGenerator = sleepingRows{printers.NewTableGenerator().With(printersinternal.AddHandlers)}

// shareColumns makes all storages use [Columns]. Each Kubernetes storage has its own generator for all kinds,
// and together they take 2 MiB.
func shareColumns(all map[schema.GroupVersion]map[string]rest.Storage) {
	for _, group := range all {
		for _, s := range group {
			v := reflect.Indirect(reflect.ValueOf(s))
			if v.Kind() != reflect.Struct {
				continue
			}
			field := v.FieldByName("Store") // most storages embed *genericregistry.Store
			if !field.IsValid() || !field.CanInterface() {
				continue
			}
			if store, ok := field.Interface().(*genericregistry.Store); ok {
				if _, ok := store.TableConvertor.(printerstorage.TableConvertor); ok {
					store.TableConvertor = printerstorage.TableConvertor{TableGenerator: Columns}
				}
			}
		}
	}
}
