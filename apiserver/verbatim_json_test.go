package apiserver

import (
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/internal/must"
)

// The comparisons with Kubernetes' encoder prove nothing unless their two requests take different paths.
func TestAcceptHeaderSelectsStoredBytes(t *testing.T) {
	s := &Server{codecs: serializer.NewCodecFactory(runtime.NewScheme())}
	ctx := request.WithRequestInfo(t.Context(), &request.RequestInfo{Verb: "list", APIVersion: "v1", Resource: "pods"})
	for accept, want := range map[string]string{
		"application/json":          runtime.ContentTypeJSON,
		"application/json, */*":     runtime.ContentTypeJSON,
		"application/json;q=1":      "",
		runtime.ContentTypeProtobuf: runtime.ContentTypeProtobuf,
	} {
		r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/api/v1/pods", nil)
		r.Header.Set("Accept", accept)
		if _, got := s.listedAsStored(r); got != want {
			t.Errorf("Accept %q: got %q from the stored bytes, want %q", accept, got, want)
		}
	}
}

func TestJSONListThatFailsMidwayDoesNotLookComplete(t *testing.T) {
	large := &corev1.ConfigMap{Data: map[string]string{"key": strings.Repeat("x", 8*batchBytes)}}
	records := []*journal.Record{
		{Key: api.KeyOf(large), Value: must.Get(api.Encode(large))(t), Seq: 1},
		{Key: api.KeyOf(large), Value: []byte("corrupt"), Seq: 2},
	}
	list := must.Get(fillJSONList([]byte(`{"items":[`+jsonListTail), api.KindOf(large), records))(t)
	w := httptest.NewRecorder()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/api/v1/configmaps", nil)
	responsewriters.SerializeObject(runtime.ContentTypeJSON, list, w, r, http.StatusOK, nil)
	if w.Body.Len() < 8*batchBytes {
		t.Fatalf("got %s, want the first item before the failure", w.Body)
	}
	if err := json.NewDecoder(w.Body).Decode(&corev1.ConfigMapList{}); err == nil {
		t.Error("the partial list is valid JSON")
	}
}
