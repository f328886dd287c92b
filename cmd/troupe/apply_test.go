package main

import (
	"strings"
	"testing"

	"github.com/troupe-sh/troupe/apiserver/apiservertest"
)

const plays = `apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: plays.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: plays, singular: play, kind: Play}
  versions:
  - {name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object, properties: {acts: {type: integer}}}}}
`

const play = `apiVersion: example.com/v1
kind: Play
metadata: {name: hamlet}
acts: 5
`

func TestACRDAndItsObjectsAreAppliedTogether(t *testing.T) {
	s := apiservertest.StartControl(t, nil)
	all := play + "---\n" + pod + "---\n" + plays + "---\n" + strings.Replace(play, "hamlet", "othello", 1)
	troupe(t, s.Socket, all, "apply", "--dry-run=server", "-f", "-").failed(t, 1, `no matches for kind "Play"`)
	r := troupe(t, s.Socket, all, "apply", "-f", "-")
	r.has(t, "pod/one created\n", "plays.example.com created\n", "play.example.com/hamlet created\n", "play.example.com/othello created\n")
	if r.err != "" || strings.Count(r.out, "\n") != 4 {
		t.Errorf("it says %s%s", r.out, r.err)
	}
	troupe(t, s.Socket, all, "apply", "-f", "-").has(t, "hamlet unchanged")

	other := strings.NewReplacer("play", "opera", "Play", "Opera")
	strange := strings.Replace(play, "Play", "Musical", 1)
	r = troupe(t, s.Socket, other.Replace(plays+"---\n"+play)+"---\n"+strange, "apply", "-f", "-")
	r.failed(t, 1, `no matches for kind "Musical"`)
	if !strings.Contains(r.out, "opera.example.com/hamlet created") || strings.Contains(r.err, "Opera") {
		t.Errorf("beside a kind that nobody defines: %s%s", r.out, r.err)
	}
}
