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

	"github.com/troupe-sh/troupe/api/kubescheme"
	"github.com/troupe-sh/troupe/apiserver/ondemand"
)

// documents holds Kubernetes' OpenAPI documents, reduced to what Troupe serves and compressed. For v3 there is one
// per group version, named as in Kubernetes. "make docs" generates them. They are served directly from the binary,
// so they use no heap.
//
//go:embed openapi
var documents embed.FS

// documentedGroups returns the paths that have an embedded v3 document, such as apis/apps/v1.
func documentedGroups() (groups []string) {
	files, err := documents.ReadDir("openapi/v3")
	if err != nil {
		panic(fmt.Errorf("embedded OpenAPI documents: %w", err))
	}
	for _, f := range files {
		if name, ok := strings.CutSuffix(f.Name(), ".json.gz"); ok {
			groups = append(groups, strings.ReplaceAll(name, "__", "/")) // file names have "__" for "/"
		}
	}
	return groups
}

// readEmbedded returns a copy of an embedded document, compressed.
func readEmbedded(name string) []byte {
	data, err := documents.ReadFile("openapi/" + name)
	if err != nil {
		panic(fmt.Errorf("embedded OpenAPI documents: %w", err))
	}
	return data
}

// compressed opens a compressed document. Reading it cannot fail.
type compressed func() io.Reader

// embedded is an embedded document. Unlike [readEmbedded], it does not copy the document to the heap.
func embedded(name string) compressed {
	return func() io.Reader {
		f, err := documents.Open("openapi/" + name)
		if err != nil {
			panic(fmt.Errorf("embedded OpenAPI documents: %w", err))
		}
		return f // closing it does nothing
	}
}

func embeddedV3(group, extension string) compressed {
	return embedded("v3/" + strings.ReplaceAll(group, "/", "__") + extension)
}

func inMemory(data []byte) compressed { return func() io.Reader { return bytes.NewReader(data) } }

// v3Index is the OpenAPI v3 index: the URL of each group version's document.
type v3Index map[string]v3IndexEntry

type v3IndexEntry struct {
	URL string `json:"serverRelativeURL"`
}

func (s *Server) installOpenAPI(mux *routeMux) {
	hub := s.config.Store.Hub()
	mux.Handle("GET /openapi/v2", s.afterExtensionsReady(&openAPIV2{
		builtIn: documentHandler("v2", embedded("v2.json.gz"), embedded("v2.pb.gz")), hub: hub, aggregator: s.aggregator.Handler, log: s.config.Log,
		merged: ondemand.Cache[http.Handler]{Idle: documentIdle},
		parts:  ondemand.Cache[[]byte]{Idle: documentIdle},
	}))
	builtInIndex := v3Index{}
	for _, group := range documentedGroups() {
		if !kubescheme.ServesVersion(groupVersionOfPath("/" + group)) {
			continue
		}
		data := embeddedV3(group, ".json.gz")
		mux.Handle("GET /openapi/v3/"+group, s.withAggregation(documentHandler("v3", data, embeddedV3(group, ".pb.gz"))))
		builtInIndex[group] = v3IndexEntry{v3URL(group, hash(data()))}
	}
	custom := &customV3{
		hub: hub, log: s.config.Log, salt: s.config.Version.GitVersion,
		notFound:  http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) { writeUnsupported(w, r, http.StatusNotFound) }),
		documents: ondemand.Cache[http.Handler]{Idle: documentIdle},
	}
	mux.Handle("/openapi/v3/", s.withAggregation(custom))
	mux.Handle("GET /openapi/v3", s.afterExtensionsReady(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		all := custom.index()
		maps.Copy(all, builtInIndex)
		s.addAggregated(r, all)
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(map[string]any{"paths": all}) // fails only if the client is gone
	})))
}

// addAggregated adds the OpenAPI v3 documents of extension API servers to the index.
func (s *Server) addAggregated(r *http.Request, all v3Index) {
	h := s.aggregator.Handler()
	if h == nil {
		return
	}
	var extensionIndex struct {
		Paths v3Index `json:"paths"`
	}
	_, body := getInProcess(h, r, "/openapi/v3", http.Header{"Accept": {"application/json"}})
	if err := json.Unmarshal(body, &extensionIndex); err != nil {
		return // the index is served without them
	}
	for group, at := range extensionIndex.Paths {
		// An existing entry is replaced only if an APIService has taken over its group version.
		if _, ok := all[group]; !ok || s.aggregator.For(groupVersionOfPath("/"+group)) != nil {
			all[group] = at
		}
	}
}

const jsonEncoding = "application/json"

// encodingOf returns the media type in which a client gets a document of that OpenAPI version.
func encodingOf(r *http.Request, version string) string {
	if strings.Contains(r.Header.Get("Accept"), "proto-openapi.spec."+version) {
		return "application/com.github.proto-openapi.spec." + version + ".v1.0+protobuf"
	}
	return jsonEncoding
}

// hash returns a short digest for ETags and URLs. Reading r must not fail.
func hash(r io.Reader) string {
	sum := sha256.New()
	_, _ = io.Copy(sum, r)
	return strings.ToUpper(hex.EncodeToString(sum.Sum(nil)[:16]))
}

// documentHandler serves an OpenAPI document in the encoding that the client prefers.
func documentHandler(version string, asJSON, asProto compressed) http.Handler {
	tag := `"` + hash(asJSON()) + `"`
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		h := w.Header()
		data, encoding := asJSON, encodingOf(r, version)
		if encoding != jsonEncoding {
			data = asProto
		}
		h.Set("Content-Type", encoding)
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
			_, _ = io.Copy(w, data())
			return
		}
		z, err := gzip.NewReader(data())
		if err != nil {
			panic(fmt.Errorf("embedded OpenAPI document: %w", err))
		}
		_, _ = io.Copy(w, z)
	})
}

// lazyConverter is a group's TypeConverter for managed fields and server-side apply. It is built on the first
// write to the group.
type lazyConverter struct {
	group     string
	once      sync.Once
	converter managedfields.TypeConverter
	err       error
}

// converters holds a *lazyConverter for each group name. They depend only on the embedded documents, so all servers of
// a process share them.
var converters sync.Map

func converterOf(group string) *lazyConverter {
	c, _ := converters.LoadOrStore(group, &lazyConverter{group: group})
	return c.(*lazyConverter)
}

func (l *lazyConverter) get() (managedfields.TypeConverter, error) {
	l.once.Do(func() {
		all := map[string]*spec.Schema{}
		for _, group := range documentedGroups() {
			matchesNamedGroup := strings.HasPrefix(group, "apis/"+l.group+"/")
			matchesCoreGroup := l.group == "" && strings.HasPrefix(group, "api/")
			if !matchesNamedGroup && !matchesCoreGroup {
				continue
			}
			open := embeddedV3(group, ".json.gz")
			z, err := gzip.NewReader(open())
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
			maps.Copy(all, doc.Components.Schemas) // shared schemas are identical in all documents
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
