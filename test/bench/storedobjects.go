package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/troupe-sh/troupe/internal/must"
	"github.com/troupe-sh/troupe/test/lab"
)

// storedSecrets measures an agent that stores the release history of many Helm charts.
func storedSecrets(b *bench) {
	const count, size, limitMiB = 400, 200_000, 160
	storedMemory(b, "secrets", fmt.Sprintf("%d Helm Secrets (%d MiB)", count, count*size>>20), limitMiB, func(h *lab.Host) {
		ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
		defer cancel()
		secrets := h.Client().CoreV1().Secrets(metav1.NamespaceDefault)
		release := make([]byte, size)
		for n := range count {
			rand.Read(release) // never fails
			_, err := secrets.Create(ctx, &corev1.Secret{
				ObjectMeta: metav1.ObjectMeta{Name: fmt.Sprintf("sh.helm.release.v1.app%d.v1", n), Labels: map[string]string{"owner": "helm"}},
				Type:       "helm.sh/release.v1",
				Data:       map[string][]byte{"release": release},
			}, metav1.CreateOptions{})
			must.Succeed(b, err)
		}
	})
}

// storedCRDs measures an agent with CRDs that have no objects.
func storedCRDs(b *bench) {
	const count, limitMiB = 100, 90
	storedMemory(b, "crds", fmt.Sprintf("%d unused CRDs of 50 kB", count), limitMiB, func(h *lab.Host) {
		ctx, cancel := context.WithTimeout(context.Background(), storeTimeout)
		defer cancel()
		client := h.Client().RESTClient()
		for n := range count {
			body, err := json.Marshal(largeCRD(fmt.Sprintf("group%d.example.com", n)))
			must.Succeed(b, err)
			must.Succeed(b, client.Post().AbsPath("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").
				SetHeader("Content-Type", "application/json").Body(body).Do(ctx).Error())
		}
		h.Troupe("wait", "crd", "--all", "--for=condition=Established", "--timeout=5m")
	})
}

// largeCRD returns a CRD that is 50 kB as JSON.
func largeCRD(group string) *apiextensionsv1.CustomResourceDefinition {
	fields := map[string]apiextensionsv1.JSONSchemaProps{}
	for n := range 250 {
		fields[fmt.Sprint("field", n)] = apiextensionsv1.JSONSchemaProps{Type: "string", Description: strings.Repeat("text ", 31)}
	}
	schema := &apiextensionsv1.JSONSchemaProps{
		Type:       "object",
		Properties: map[string]apiextensionsv1.JSONSchemaProps{"spec": {Type: "object", Properties: fields}},
	}
	return &apiextensionsv1.CustomResourceDefinition{
		ObjectMeta: metav1.ObjectMeta{Name: "things." + group},
		Spec: apiextensionsv1.CustomResourceDefinitionSpec{
			Group: group,
			Scope: apiextensionsv1.NamespaceScoped,
			Names: apiextensionsv1.CustomResourceDefinitionNames{Plural: "things", Kind: "Thing"},
			Versions: []apiextensionsv1.CustomResourceDefinitionVersion{{
				Name: "v1", Served: true, Storage: true, Schema: &apiextensionsv1.CustomResourceValidation{OpenAPIV3Schema: schema},
			}},
		},
	}
}

const storeTimeout = 10 * time.Minute

// storedMemory reports the agent's anonymous memory after store has run, beside that of the previous release.
// The limit applies to the highest sample of the second minute, so it does not depend on a collection's timing.
func storedMemory(b *bench, profile, what string, limitMiB float64, store func(*lab.Host)) {
	root, err := lab.Root()
	must.Succeed(b, err)
	previous := lab.Start(b, lab.Options{Programs: filepath.Join(root, "bin", "previous")})
	current := lab.Start(b, lab.Options{})
	anonymous := func(h *lab.Host) float64 { return mebibytes(b, []int{h.PID()}, "RssAnon") }
	compare := func(what string, ours, theirs float64) figure {
		return figure{what: what, ours: fmt.Sprintf("%.0f MiB", ours), baseline: fmt.Sprintf("previous release %.0f MiB", theirs)}.withRatio(ours/theirs, 0)
	}

	store(previous)
	previousWritten := anonymous(previous)
	store(current)
	b.add(compare(what+", just written: the agent's anonymous memory", anonymous(current), previousWritten))

	time.Sleep(time.Minute)
	var highest, previousHighest float64
	for range time.Minute / time.Second {
		time.Sleep(time.Second)
		highest = max(highest, anonymous(current))
		previousHighest = max(previousHighest, anonymous(previous))
	}
	quiet := compare("  the highest in the second minute", highest, previousHighest)
	quiet.limit = fmt.Sprintf("≤ %.0f MiB", limitMiB)
	quiet.missed = highest > limitMiB
	b.add(quiet)

	// Reading the live heap forces collections, so it comes last.
	b.add(compare("  live heap", float64(b.heap(current)>>20), float64(b.heap(previous)>>20)))
	b.profile(current, "stored-"+profile, "heap")()
}
