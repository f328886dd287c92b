package manifests_test

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"testing"

	"k8s.io/apimachinery/pkg/util/yaml"

	"github.com/troupe-sh/troupe/test/lab/manifests"
)

// Our manifests must cover every field that the published examples use, and every value that they use in
// enumFields. Ours are the test manifests in this directory. The examples are in the directory that the environment
// variable manifests.Variable names.
func TestEveryPublishedFieldIsCovered(t *testing.T) {
	published, ours := fields(t, manifests.Published(t)), fields(t, ".")
	for field, file := range published {
		if ours[field] == "" {
			t.Errorf("%s (%s) is in no manifest here", field, file)
		}
	}
}

// Guards against an editor removing the byte order mark or the CRLF line endings.
func TestOneManifestIsFromWindows(t *testing.T) {
	data, err := os.ReadFile("form-windows.yaml")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.HasPrefix(data, []byte("\ufeff")) || bytes.Count(data, []byte("\r\n")) != bytes.Count(data, []byte("\n")) {
		t.Error("it has lost its byte order mark or its line ends")
	}
}

var (
	// enumFields are the fields whose value selects a behaviour.
	enumFields = []string{"type", "operator", "effect", "protocol", "restartPolicy", "imagePullPolicy", "dnsPolicy", "sessionAffinity", "fieldPath", "apiVersion"}
	// freeFormMaps are the maps with user-defined keys.
	freeFormMaps = []string{"labels", "annotations", "matchLabels", "nodeSelector", "data", "hard"}
)

// fields maps the path of each field in dir's manifests to a file that uses it. Fields of a template count as
// fields of a Pod.
func fields(t *testing.T, dir string) map[string]string {
	t.Helper()
	found := map[string]string{}
	for _, file := range manifests.In(t, dir) {
		data, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for d := yaml.NewYAMLOrJSONDecoder(bytes.NewReader(data), 4096); ; {
			var object map[string]any
			if err := d.Decode(&object); errors.Is(err, io.EOF) {
				break
			} else if err != nil {
				t.Fatalf("%s: %v", file, err)
			}
			walk(fmt.Sprint(object["kind"]), "", object, func(path string) { found[path] = file })
		}
	}
	return found
}

// walk calls found with the path of every leaf in v, which is the value of the field name at path.
func walk(path, name string, v any, found func(path string)) {
	switch v := v.(type) {
	case map[string]any:
		_, byLabels := v["matchLabels"]
		if len(v) == 0 || slices.Contains(freeFormMaps, name) || name == "selector" && !byLabels {
			found(path)
			return
		}
		for key, value := range v {
			if key == "template" {
				walk("Pod", "", value, found)
				continue
			}
			walk(path+"."+key, key, value, found)
		}
	case []any:
		for _, value := range v {
			walk(path+"[]", name, value, found)
		}
	default:
		if slices.Contains(enumFields, name) {
			path += fmt.Sprintf(" = %v", v)
		}
		found(path)
	}
}
