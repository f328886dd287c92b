package apiserver

import (
	"bytes"
	"compress/gzip"
	"crypto/sha256"
	"embed"
	"encoding/hex"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"net/http"
	"strings"
	"sync"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/managedfields"
	"k8s.io/kube-openapi/pkg/validation/spec"
	"sigs.k8s.io/structured-merge-diff/v6/typed"
)

// documents describe the API to clients that ask for it: Kubernetes' own, cut
// down to what is served here, compressed; of v3 there is one for each group,
// named as Kubernetes names it. make docs writes them. They are sent as they lie
// here, so they cost no memory.
//
//go:embed openapi
var documents embed.FS

// described are the groups that there are documents of, as paths: apis/apps/v1.
func described() (groups []string) {
	files, err := documents.ReadDir("openapi/v3")
	if err != nil {
		panic(fmt.Errorf("embedded OpenAPI documents: %w", err))
	}
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), ".json.gz"); ok {
			groups = append(groups, strings.ReplaceAll(name, "__", "/"))
		}
	}
	return groups
}

// read is one document, compressed.
func read(name string) []byte {
	data, err := documents.ReadFile("openapi/" + name)
	if err != nil {
		panic(fmt.Errorf("embedded OpenAPI documents: %w", err))
	}
	return data
}

func readV3(group, kind string) []byte {
	return read("v3/" + strings.ReplaceAll(group, "/", "__") + kind)
}

// places are where the documents of groups stand, as the index of v3 says it.
type places map[string]place

type place struct {
	URL string `json:"serverRelativeURL"`
}

func (s *Server) installOpenAPI(mux *routeMux) {
	mux.Handle("GET /openapi/v2", s.complete(&whole{built: document("v2", read("v2.json.gz"), read("v2.pb.gz")), extensions: s.extensions}))
	places := places{}
	for _, group := range described() {
		data := readV3(group, ".json.gz")
		mux.Handle("GET /openapi/v3/"+group, s.passedOn(document("v3", data, readV3(group, ".pb.gz"))))
		places[group] = place{"/openapi/v3/" + group + "?hash=" + hash(data)}
	}
	mux.Handle("GET /openapi/v3", s.complete(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"paths": s.described(r, places)}) // the client is gone: nobody to tell
	})))
}

// described are the places of all documents of OpenAPI v3.
func (s *Server) described(r *http.Request, built places) places {
	all := maps.Clone(built)
	for _, h := range s.extensions() {
		var own struct {
			Paths places `json:"paths"`
		}
		if _, body := answerOf(h, r, "/openapi/v3", http.Header{"Accept": {"application/json"}}); json.Unmarshal(body, &own) != nil {
			continue
		}
		for group, at := range own.Paths {
			if _, ok := all[group]; !ok || s.aggregator.For(versionAt("/"+group)) != nil {
				all[group] = at
			}
		}
	}
	return all
}

func hash(b []byte) string {
	sum := sha256.Sum256(b)
	return strings.ToUpper(hex.EncodeToString(sum[:16]))
}

// document serves one description in the encoding that the client prefers.
func document(version string, asJSON, asProto []byte) http.Handler {
	tag := `"` + hash(asJSON) + `"`
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		data, accept := asJSON, r.Header.Get("Accept")
		h.Set("Content-Type", "application/json")
		if strings.Contains(accept, "proto-openapi.spec."+version) {
			data = asProto
			h.Set("Content-Type", "application/com.github.proto-openapi.spec."+version+".v1.0+protobuf")
		}
		h.Set("Vary", "Accept, Accept-Encoding")
		h.Set("ETag", tag)
		if r.URL.Query().Has("hash") {
			h.Set("Cache-Control", "public, immutable")
		}
		if r.Header.Get("If-None-Match") == tag {
			w.WriteHeader(http.StatusNotModified)
			return
		}
		if strings.Contains(r.Header.Get("Accept-Encoding"), "gzip") {
			h.Set("Content-Encoding", "gzip")
			_, _ = w.Write(data)
			return
		}
		z, err := gzip.NewReader(bytes.NewReader(data))
		if err != nil {
			panic(fmt.Errorf("embedded OpenAPI document: %w", err))
		}
		_, _ = io.Copy(w, z)
	})
}

// lazyConverter knows the structure of a group's kinds, which the tracking of field
// owners (server-side apply) needs; it is built at the first write to one of them.
type lazyConverter struct {
	group     string
	once      sync.Once
	converter managedfields.TypeConverter
	err       error
}

func (l *lazyConverter) get() (managedfields.TypeConverter, error) {
	l.once.Do(func() {
		all := map[string]*spec.Schema{}
		for _, group := range described() {
			if !strings.HasPrefix(group, "apis/"+l.group+"/") && (l.group != "" || !strings.HasPrefix(group, "api/")) {
				continue
			}
			z, err := gzip.NewReader(bytes.NewReader(readV3(group, ".json.gz")))
			if err != nil {
				l.err = err
				return
			}
			var doc struct {
				Components struct {
					Schemas map[string]*spec.Schema `json:"schemas"`
				} `json:"components"`
			}
			if l.err = json.NewDecoder(z).Decode(&doc); l.err != nil {
				return
			}
			maps.Copy(all, doc.Components.Schemas) // what several have is the same in each
		}
		l.converter, l.err = managedfields.NewTypeConverter(all, false)
	})
	if l.err != nil {
		return nil, fmt.Errorf("embedded OpenAPI document: %w", l.err)
	}
	return l.converter, nil
}

// ObjectToTyped implements [managedfields.TypeConverter].
func (l *lazyConverter) ObjectToTyped(o runtime.Object, options ...typed.ValidationOptions) (*typed.TypedValue, error) {
	c, err := l.get()
	if err != nil {
		return nil, err
	}
	return c.ObjectToTyped(o, options...)
}

// TypedToObject implements [managedfields.TypeConverter].
func (l *lazyConverter) TypedToObject(v *typed.TypedValue) (runtime.Object, error) {
	c, err := l.get()
	if err != nil {
		return nil, err
	}
	return c.TypedToObject(v)
}
