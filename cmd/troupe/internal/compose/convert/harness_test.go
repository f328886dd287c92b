package convert

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"testing"
	"testing/fstest"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
	"github.com/troupe-sh/troupe/internal/envtest"
)

// This file runs the tables of the other test files. Each row converts a small project named "shop".

func TestMain(m *testing.M) { os.Exit(envtest.Run(m)) }

// example is a Compose project and the expected result. YAML is in flow style, without the outer braces.
type example struct {
	webKeys       string                // the keys of the service "web", besides its image
	otherServices string                // further services
	topLevelKeys  string                // further top-level keys
	overrideFile  string                // a second file
	cliOnNode     string                // Options.Node: the CLI runs on this node, where bind mounts are host paths
	protections   map[string]Protection // of the existing PVCs

	// want is a part of the result, in which "absent" matches a missing key. Its keys are KIND/NAME for an
	// object; "pod", "podAnnotations" and "container" for the pod template of "web"; and "plan".
	want string
	// The start of every finding, in order. Those about "web" omit the subject.
	wantWarnings, wantErrors []string
}

type examples map[string]example

type memoryDisk struct{ files fstest.MapFS }

func (d memoryDisk) Stat(name string) (fs.FileInfo, error) { return d.files.Stat(name[1:]) }
func (d memoryDisk) ReadFile(name string) ([]byte, error)  { return d.files.ReadFile(name[1:]) }

func (e example) convert(t *testing.T) (*Plan, error) {
	t.Helper()
	options := project.Options{Directory: "/srv/shop", EnvFiles: []string{os.DevNull}}
	main := fmt.Sprintf("services: {web: {image: web, %s}, %s}, %s", e.webKeys, e.otherServices, e.topLevelKeys)
	for _, content := range []string{main, e.overrideFile} {
		file := filepath.Join(t.TempDir(), "compose.yaml")
		if err := os.WriteFile(file, flowYAML(content), 0o600); err != nil {
			t.Fatal(err)
		}
		options.Files = append(options.Files, file)
	}
	loaded, err := project.Load(t.Context(), options)
	if err != nil {
		t.Fatal(err)
	}
	o := Options{Node: e.cliOnNode, Files: hostFiles, Protections: e.protections}
	if e.cliOnNode != "" {
		o.NodeAddress = "192.0.2.1"
	}
	return Convert(loaded, o)
}

func flowYAML(text string) []byte { return []byte("{" + strings.ReplaceAll(text, "\t", " ") + "}") }

// run checks each example, and that converting it again gives the same result.
func (all examples) run(t *testing.T) {
	for name, e := range all {
		t.Run(name, func(t *testing.T) {
			plan, err := e.convert(t)
			if again, errAgain := e.convert(t); !reflect.DeepEqual(plan, again) || fmt.Sprint(err) != fmt.Sprint(errAgain) {
				t.Error("a second conversion gave another result")
			}
			failures, _ := errors.AsType[Findings](err)
			expectFindings(t, "errors", failures, e.wantErrors)
			if err != nil {
				return
			}
			expectFindings(t, "warnings", plan.Warnings, e.wantWarnings)
			result, _ := json.Marshal(viewOf(plan))
			var got, want any
			if err := errors.Join(json.Unmarshal(result, &got), yaml.UnmarshalStrict(flowYAML(e.want), &want)); err != nil {
				t.Fatal(err)
			}
			expectPart(t, "", got, want)
		})
	}
}

// viewOf arranges a plan as example.want describes.
func viewOf(plan *Plan) map[string]any {
	view := map[string]any{"plan": plan}
	for _, object := range plan.Objects() {
		view[object.GetKind()+"/"+object.GetName()] = object
		if template, found, _ := unstructured.NestedMap(object.Object, "spec", "template"); found && object.GetName() == "web" {
			containers, _, _ := unstructured.NestedSlice(template, "spec", "containers")
			view["pod"] = template["spec"]
			view["container"] = containers[0]
			view["podAnnotations"], _, _ = unstructured.NestedMap(template, "metadata", "annotations")
		}
	}
	return view
}

func expectFindings(t *testing.T, kind string, got Findings, want []string) {
	t.Helper()
	startsWith := func(f Finding, start string) bool {
		return strings.HasPrefix(strings.TrimPrefix(f.String(), `service "web": `), start)
	}
	if !slices.EqualFunc(got, want, startsWith) {
		t.Errorf("want the %s %q, got:\n%v", kind, want, got)
	}
}

// expectPart compares decoded JSON, and allows further keys in got's mappings.
func expectPart(t *testing.T, at string, got, want any) {
	t.Helper()
	if want == "absent" && got == nil {
		return
	}
	switch want := want.(type) {
	case map[string]any:
		if got, ok := got.(map[string]any); ok {
			for key := range want {
				expectPart(t, at+"."+key, got[key], want[key])
			}
			return
		}
	case []any:
		if got, ok := got.([]any); ok && len(got) == len(want) {
			for i := range want {
				expectPart(t, fmt.Sprintf("%s[%d]", at, i), got[i], want[i])
			}
			return
		}
	}
	if !reflect.DeepEqual(got, want) {
		t.Errorf("%s is %v, want %v", at, got, want)
	}
}
