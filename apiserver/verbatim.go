package apiserver

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strings"

	"google.golang.org/protobuf/encoding/protowire"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	auditapi "k8s.io/apiserver/pkg/apis/audit"
	"k8s.io/apiserver/pkg/audit"
	"k8s.io/apiserver/pkg/endpoints/handlers/responsewriters"
	"k8s.io/apiserver/pkg/endpoints/request"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/cluster/journal"
	"github.com/troupe-sh/troupe/cluster/storage"
)

// withVerbatim serves protobuf lists from the stored bytes, without decoding them. Kubernetes' handler still
// validates the request, and encodes the list without its items.
func withVerbatim(h http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx := r.Context()
		var found *storage.Verbatim // the store puts the items here, instead of into the list
		if kind := listedAsStored(r); kind != nil {
			ctx, found = storage.WithVerbatim(ctx, kind)
		}
		if found == nil {
			h.ServeHTTP(w, r)
			return
		}
		empty := &emptyListWriter{ResponseWriter: w, found: found}
		h.ServeHTTP(empty, r.WithContext(ctx))
		if !empty.buffering {
			return // the response has been passed through
		}
		list, err := fillList(empty.body.Bytes(), found.Records)
		if err != nil {
			writeStatus(w, apierrors.NewInternalError(err).Status())
			return
		}
		responsewriters.SerializeObject(runtime.ContentTypeProtobuf, list, w, r, http.StatusOK, nil)
	})
}

// listedAsStored returns the kind that r lists if the stored version and encoding can be served, or nil. That
// excludes an Accept header with parameters (as for a Table), a list as of a past time, and the kinds of
// troupe.sh, which are stored as JSON.
func listedAsStored(r *http.Request) *api.Kind {
	info, _ := request.RequestInfoFrom(r.Context())
	accept := r.Header.Get("Accept")
	first, _, _ := strings.Cut(accept, ",")
	plainProtobuf := first == runtime.ContentTypeProtobuf && !strings.Contains(accept, ";")
	if info.Verb != "list" || !plainProtobuf || r.Header.Get(pastHeader) != "" {
		return nil
	}
	if a := audit.AuditContextFrom(r.Context()); a != nil && a.GetEventLevel() == auditapi.LevelRequestResponse { // the audit event needs the decoded items
		return nil
	}
	kind := api.KindFor(schema.GroupResource{Group: info.APIGroup, Resource: info.Resource}.String())
	if kind == nil || kind.JSON || kind.Group != info.APIGroup || kind.Version != info.APIVersion {
		return nil
	}
	return kind
}

// emptyListWriter holds back a list that lacks its items, and passes any other response through.
type emptyListWriter struct {
	http.ResponseWriter
	found     *storage.Verbatim
	buffering bool
	body      bytes.Buffer
}

// WriteHeader implements [http.ResponseWriter].
func (w *emptyListWriter) WriteHeader(code int) {
	w.buffering = code == http.StatusOK && len(w.found.Records) > 0
	if !w.buffering {
		w.ResponseWriter.WriteHeader(code)
	}
}

// Write implements [http.ResponseWriter].
func (w *emptyListWriter) Write(p []byte) (int, error) {
	if w.buffering {
		return w.body.Write(p)
	}
	return w.ResponseWriter.Write(p)
}

// verbatimList encodes a list with stored records as its items.
type verbatimList struct {
	head, tail []byte            // the bytes before and after the items
	records    []*journal.Record // the objects in their stored encoding
}

// fillList adds records to the encoding of an empty list. Protobuf puts the list's length before its content, so the items
// are encoded once here only to measure them.
func fillList(empty []byte, records []*journal.Record) (*verbatimList, error) {
	before, list, after, err := api.OpenEnvelope(empty)
	if err != nil {
		return nil, fmt.Errorf("fill a list: %w", err)
	}
	size := len(list)
	var item []byte // a reused buffer
	for _, r := range records {
		if item, err = api.AppendItem(item[:0], r.Value, r.Seq); err != nil {
			return nil, fmt.Errorf("read %s: %w", r.Key, err)
		}
		size += len(item)
	}
	head := protowire.AppendVarint(bytes.Clone(before), uint64(size))
	head = append(head, list...)
	return &verbatimList{head: head, tail: after, records: records}, nil
}

// Identifier implements [runtime.Encoder].
func (*verbatimList) Identifier() runtime.Identifier { return "verbatim" }

// Encode implements [runtime.Encoder]. It ignores write errors, which mean that the client is gone.
func (f *verbatimList) Encode(_ runtime.Object, w io.Writer) error {
	_, writeErr := io.WriteString(w, api.Magic) // a separate write, which lets the rest be compressed
	part := f.head
	for i := 0; i < len(f.records) && writeErr == nil; i++ {
		part, _ = api.AppendItem(part, f.records[i].Value, f.records[i].Seq) // already succeeded in fillList
		if len(part) >= 8*batchBytes {
			_, writeErr = w.Write(part)
			part = part[:0]
		}
	}
	_, _ = w.Write(append(part, f.tail...))
	return nil
}
