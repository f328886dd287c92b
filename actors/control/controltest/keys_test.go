package controltest_test

import "github.com/troupe-sh/troupe/api"

var webLabels = map[string]string{"app": "web"}

func serviceKey(name string) api.Key {
	return api.Key{Resource: "services", Namespace: "default", Name: name}
}

func podKey(name string) api.Key {
	return api.Key{Resource: "pods", Namespace: "default", Name: name}
}

func nodeKey(name string) api.Key { return api.Key{Resource: "nodes", Name: name} }

func namespaceKey(name string) api.Key { return api.Key{Resource: "namespaces", Name: name} }

func configMapKey(name string) api.Key {
	return api.Key{Resource: "configmaps", Namespace: "default", Name: name}
}
