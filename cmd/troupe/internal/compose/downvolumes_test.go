package compose

import (
	"slices"
	"testing"

	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/convert"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/compose/project"
)

func TestDownDeletesOnlyTheFilesVolumes(t *testing.T) {
	file, plan := planOfFile(t, `
services: {dns: {image: bind9, volumes: ["./zones:/zones", "bind_cache:/cache", "keys:/keys", /anonymous]}}
volumes: {bind_cache: {}, keys: {name: shared_keys}}`)
	claims := ofKind(plan.Shared, kindPVC)
	for _, claim := range claims {
		setAnnotation(claim, originAnnotation, originOf(file))
	}
	imageVolume := convert.AnonymousPVCName("dns", "/var/lib")
	for name, annotations := range map[string]map[string]string{
		imageVolume:      {originAnnotation: originOf(file), imageVolumeAnnotation: "/var/lib"},
		"of-other-file":  {originAnnotation: originOf(file)},
		"bind-undeleted": nil,
	} {
		claim := &object{}
		claim.SetName(name)
		claim.SetAnnotations(annotations)
		claims = append(claims, claim)
	}
	for selection, want := range map[*project.Project][]string{
		file: {"bind-undeleted", "bind-zones", "of-other-file"},
		nil:  {"bind-undeleted", "bind-zones"},
	} {
		var spared []string
		for _, claim := range claims {
			if reasonToSpare(claim, selection) != "" {
				spared = append(spared, claim.GetName())
			}
		}
		if slices.Sort(spared); !slices.Equal(spared, want) {
			t.Errorf("with a file: %t: got the spared PVCs %q, want %q", selection != nil, spared, want)
		}
	}
}
