package services

//lint:file-ignore SA1019 Endpoints are deprecated, but Kubernetes clients still use them

import (
	"reflect"
	"testing"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
)

// setEachField sets every field below the zero value v, one at a time, and calls changed after each.
func setEachField(t *testing.T, v reflect.Value, path string, changed func(path string)) {
	switch v.Kind() {
	case reflect.Struct:
		for i := range v.NumField() {
			setEachField(t, v.Field(i), path+"."+v.Type().Field(i).Name, changed)
		}
	case reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		setEachField(t, v.Elem(), path, changed)
	case reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		setEachField(t, v.Index(0), path, changed)
	case reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"key": "value"}))
		changed(path)
	case reflect.String:
		v.SetString("value")
		changed(path)
	case reflect.Int32:
		v.SetInt(1)
		changed(path)
	case reflect.Bool:
		v.SetBool(true)
		changed(path)
	default:
		t.Fatalf("%s: add the kind %s to setEachField", path, v.Kind())
	}
}

// Reflection also finds the fields that a later Kubernetes version adds.
func TestEqualEndpointsNoticesEveryField(t *testing.T) {
	var before, after discoveryv1.Endpoint
	setEachField(t, reflect.ValueOf(&after).Elem(), "Endpoint", func(path string) {
		if equalEndpoints(before, after) {
			t.Errorf("equalEndpoints ignores %s", path)
		}
		before = *after.DeepCopy()
		if !equalEndpoints(before, after) {
			t.Errorf("an endpoint with %s differs from its copy", path)
		}
	})
}

func TestEqualSubsetsNoticesEveryField(t *testing.T) {
	var before, after corev1.EndpointSubset
	setEachField(t, reflect.ValueOf(&after).Elem(), "EndpointSubset", func(path string) {
		if equalSubsets(before, after) {
			t.Errorf("equalSubsets ignores %s", path)
		}
		before = *after.DeepCopy()
		if !equalSubsets(before, after) {
			t.Errorf("a subset with %s differs from its copy", path)
		}
	})
}
