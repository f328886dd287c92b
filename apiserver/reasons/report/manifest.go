package report

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/json"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/reasons/masking"
	"github.com/troupe-sh/troupe/apiserver/reasons/redact"
	"github.com/troupe-sh/troupe/internal/safetext"
)

// This file reduces an object to what can explain a failure, without credentials.

const tokenVolume = "kube-api-access" // the start of its name

// maxDepth limits the nesting of a custom resource, whose size YAML's indentation multiplies.
const maxDepth = 24

// bookkeeping lists the fields that explain no failure.
var bookkeeping = []string{
	"managedFields", "resourceVersion", "generation", "observedGeneration", "generateName", "ownerReferences", "revisionHistoryLimit",
	"containerID", "imageID", "hostIPs", "podIPs", "clusterIPs", "lastProbeTime", "lastUpdateTime", "lastHeartbeatTime", "allocatedResources",
}

// defaults holds the values that the API server fills in, by field.
var defaults = map[string]string{
	"terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File", "schedulerName": "default-scheduler", "progressDeadlineSeconds": "600",
	"successThreshold": "1", "scheme": "HTTP", "preemptionPolicy": "PreemptLowerPriority", "priority": "0", "internalTrafficPolicy": "Cluster",
	"ipFamilyPolicy": "SingleStack", "ipFamilies": "[IPv4]", "volumeMode": "Filesystem", "securityContext": "map[]", "resources": "map[]", "lastState": "map[]",
	"volumes": "[]", "volumeMounts": "[]", "loadBalancer": "map[]", "status": "map[]", "annotations": "map[]",
}

// userMaps lists the fields whose keys users choose.
var userMaps = []string{"labels", "annotations", "matchLabels", "selector", "nodeSelector"}

// manifest returns the trimmed fields of an object.
func manifest(o api.Object, m *redact.Masker) map[string]any {
	if s, ok := o.(*corev1.Secret); ok { // even its annotations can repeat its data
		return map[string]any{"type": s.Type, "data": masking.SecretData(m, s)}
	}
	var fields map[string]any
	encoded, err := json.Marshal(withoutBulk(o))
	if err == nil {
		err = json.Unmarshal(encoded, &fields)
	}
	if err != nil {
		return map[string]any{"error": "the object cannot be encoded"}
	}
	delete(fields, "apiVersion")
	delete(fields, "kind")
	if metadata, ok := fields["metadata"].(map[string]any); ok { // the heading identifies the object
		delete(metadata, "uid")
		delete(metadata, "name")
		delete(metadata, "namespace")
	}
	trimFields("", fields, 0, m)
	return fields
}

// withoutBulk removes the large parts of a status that repeat the spec, or only confirm that all is well.
func withoutBulk(o api.Object) any {
	switch o := o.(type) {
	case *corev1.Node:
		return map[string]any{"labels": o.Labels, "spec": o.Spec, "allocatable": o.Status.Allocatable, "addresses": o.Status.Addresses}
	case *corev1.Pod:
		p := o.DeepCopy()
		p.Status.Conditions = slices.DeleteFunc(p.Status.Conditions, func(c corev1.PodCondition) bool {
			return c.Status == corev1.ConditionTrue && c.Type != corev1.PodReady && c.Reason == ""
		})
		for _, statuses := range [][]corev1.ContainerStatus{p.Status.InitContainerStatuses, p.Status.ContainerStatuses} {
			for i := range statuses {
				statuses[i].VolumeMounts = nil
				statuses[i].Resources = nil
			}
		}
		return p
	}
	return o
}

func trimFields(parent string, fields map[string]any, depth int, m *redact.Masker) {
	for _, key := range slices.Sorted(maps.Keys(fields)) {
		if parent == "annotations" && isCopyOfObject(key, fields[key]) {
			delete(fields, key)
			continue
		}
		if fields[key] == nil || slices.Contains(bookkeeping, key) && !slices.Contains(userMaps, parent) {
			delete(fields, key)
			continue
		}
		name := key
		if variable, ok := fields["name"].(string); ok && key == "value" {
			name = variable
		} else if strings.HasSuffix(strings.ToLower(key), "secret") { // its parent tells whether it only names a Secret
			name = redact.Field(parent, key)
		}
		fields[key] = trim(name, fields[key], depth+1, m)
		if value, ok := defaults[key]; ok && !slices.Contains(userMaps, parent) && value == fmt.Sprint(fields[key]) {
			delete(fields, key)
		}
	}
}

// isCopyOfObject reports whether a tool has stored what it applied in an annotation, where credentials are not recognizable.
func isCopyOfObject(key string, value any) bool {
	text, _ := value.(string)
	return strings.Contains(key, "applied") || strings.Contains(text, `"apiVersion"`) || strings.Contains(text, `"spec"`)
}

func trim(name string, value any, depth int, m *redact.Masker) any {
	if depth > maxDepth {
		return "(omitted)"
	}
	switch value := value.(type) {
	case string:
		if name == "message" {
			return m.Prose(safetext.Truncate(value, MaxBytes))
		}
		return m.Value(name, safetext.Truncate(value, MaxBytes))
	case map[string]any:
		trimFields(name, value, depth, m)
	case []any:
		if name == "command" || name == "args" {
			if args, ok := asStrings(value); ok {
				return m.Arguments(args)
			}
		}
		value = slices.DeleteFunc(value, isTokenVolume)
		for i := range value {
			value[i] = trim(name, value[i], depth+1, m)
		}
		return value
	}
	return value
}

func asStrings(values []any) (all []string, ok bool) {
	for _, value := range values {
		text, ok := value.(string)
		if !ok {
			return nil, false
		}
		all = append(all, safetext.Truncate(text, MaxBytes))
	}
	return all, true
}

// isTokenVolume reports whether item is the volume or mount that gives every pod its ServiceAccount's token.
func isTokenVolume(item any) bool {
	fields, _ := item.(map[string]any)
	name, _ := fields["name"].(string)
	return strings.HasPrefix(name, tokenVolume)
}

func toYAML(value any) string {
	text, err := yaml.Marshal(value)
	if err != nil { // YAML forbids some characters that JSON allows
		text, _ = json.Marshal(value)
	}
	return string(text)
}
