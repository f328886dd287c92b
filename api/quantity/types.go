package quantity

import (
	"reflect"
	"sync"
)

var containsCache sync.Map // reflect.Type → bool

// containsQuantity reports whether a value of type t can hold a quantity, at any depth. t can be nil.
func containsQuantity(t reflect.Type) bool {
	if contains, ok := containsCache.Load(t); ok {
		return contains.(bool)
	}
	contains := reachesQuantity(t, map[reflect.Type]bool{})
	containsCache.Store(t, contains)
	return contains
}

func reachesQuantity(t reflect.Type, visited map[reflect.Type]bool) bool {
	if t == quantityType {
		return true
	}
	if t == nil || visited[t] {
		return false
	}
	visited[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Map, reflect.Slice, reflect.Array:
		return reachesQuantity(t.Elem(), visited)
	case reflect.Struct:
		for i := range t.NumField() {
			if reachesQuantity(t.Field(i).Type, visited) {
				return true
			}
		}
	}
	return false
}
