package manifest

import (
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/util/sets"
	"sigs.k8s.io/yaml"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
)

// This file finds the files of a repository that are not meant for "apply -f", which --skip-unknown skips.

// maxNamedFiles limits the files that a note names.
const maxNamedFiles = 3

// skipOtherFiles returns the manifests among files. It adds the others to report, with one note for each reason.
func skipOtherFiles(files []manifestfiles.File, report *checkreport.Report) (manifests []manifestfiles.File) {
	ofKustomize, templateDirs := sets.New[string](), []string{}
	for _, f := range files {
		switch filepath.Base(f.Name) {
		case "kustomization.yaml", "kustomization.yml":
			ofKustomize.Insert(filepath.Clean(f.Name)).Insert(patchesOf(f)...)
		case "Chart.yaml":
			templateDirs = append(templateDirs, filepath.Join(filepath.Dir(f.Name), "templates")+string(filepath.Separator))
		}
	}
	skipped := map[string][]string{} // by reason
	for _, f := range files {
		path := filepath.Clean(f.Name)
		documents, syntaxErr := manifestfiles.Documents(f.Text)
		var reason string
		switch {
		case ofKustomize.Has(path):
			reason = "kustomizations and their patches, which you can check with -k"
		case slices.ContainsFunc(templateDirs, func(dir string) bool { return strings.HasPrefix(path, dir) }):
			reason = `chart templates, which you can check after "helm template"`
		case slices.ContainsFunc(documents, isEncrypted):
			reason = "files that SOPS has encrypted"
		case f.Err != nil, slices.ContainsFunc(documents, resemblesObject), syntaxErr != nil && apiVersionKey.Match(f.Text):
			manifests = append(manifests, f)
			continue
		default:
			reason = "files that are not manifests"
		}
		skipped[reason] = append(skipped[reason], f.Name)
		report.Items = append(report.Items, checkreport.Item{Source: f.Name, Result: checkreport.Skipped})
	}
	for _, reason := range slices.Sorted(maps.Keys(skipped)) {
		names := skipped[reason]
		note := "skipped " + reason + ": " + strings.Join(names[:min(len(names), maxNamedFiles)], ", ")
		if len(names) > maxNamedFiles {
			note += fmt.Sprintf(" and %d more", len(names)-maxNamedFiles)
		}
		report.Notes = append(report.Notes, note)
	}
	return manifests
}

// apiVersionKey recognizes a manifest that cannot be parsed.
var apiVersionKey = regexp.MustCompile(`\bapiVersion\b`)

// resemblesObject is also true for an object with one misspelled key. Other tools' files can have one of the keys.
func resemblesObject(document any) bool {
	fields, _ := document.(map[string]any)
	return sets.KeySet(fields).Intersection(sets.New("apiVersion", "kind", "metadata")).Len() >= 2
}

func isEncrypted(document any) bool {
	fields, _ := document.(map[string]any)
	sops, _ := fields["sops"].(map[string]any)
	return sops["mac"] != nil
}

// patchesOf returns the paths of a kustomization's patches, which look like incomplete objects.
func patchesOf(kustomization manifestfiles.File) (paths []string) {
	var k struct {
		Patches               []struct{ Path string }
		PatchesStrategicMerge []string
	}
	if yaml.Unmarshal(kustomization.Text, &k) != nil {
		return nil // its patches are checked as manifests
	}
	names := k.PatchesStrategicMerge
	for _, p := range k.Patches {
		names = append(names, p.Path)
	}
	for _, name := range names {
		paths = append(paths, filepath.Join(filepath.Dir(kustomization.Name), name))
	}
	return paths
}
