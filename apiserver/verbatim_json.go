package apiserver

import (
	"bytes"
	"encoding/json"
	"fmt"
	"io"

	"k8s.io/apimachinery/pkg/runtime"

	"github.com/troupe-sh/troupe/api"
	"github.com/troupe-sh/troupe/apiserver/storedjson"
	"github.com/troupe-sh/troupe/cluster/journal"
)

// jsonListTail follows the items, which are the last field of every list.
const jsonListTail = "]}\n"

// jsonList encodes a JSON list with stored records as its items.
type jsonList struct {
	head    []byte // the bytes before the items
	items   *storedjson.Encoder
	records []*journal.Record
}

// fillJSONList adds records to the JSON of an empty list.
func fillJSONList(empty []byte, kind *api.Kind, records []*journal.Record) (*jsonList, error) {
	head, ok := bytes.CutSuffix(empty, []byte(jsonListTail))
	if !ok {
		return nil, fmt.Errorf("fill a list of %s: its JSON does not end with the items", kind.Resource)
	}
	return &jsonList{head: head, items: storedjson.NewEncoder(kind), records: records}, nil
}

// Identifier implements [runtime.Encoder].
func (*jsonList) Identifier() runtime.Identifier { return "verbatim-json" }

// Encode implements [runtime.Encoder]. It ignores write errors, which mean that the client is gone. After any other
// error, Kubernetes calls it again with the Status to send.
func (l *jsonList) Encode(status runtime.Object, w io.Writer) error {
	if status != nil {
		return json.NewEncoder(w).Encode(status)
	}
	_, writeErr := w.Write(l.head[:1]) // a separate write, which lets the rest be compressed
	part := l.head[1:]
	for i := 0; i < len(l.records) && writeErr == nil; i++ {
		if i > 0 {
			part = append(part, ',')
		}
		r := l.records[i]
		var err error
		if part, err = l.items.AppendItem(part, r.Key, r.Value, r.Seq); err != nil {
			return err
		}
		if len(part) >= 8*batchBytes {
			_, writeErr = w.Write(part)
			part = part[:0]
		}
	}
	_, _ = w.Write(append(part, jsonListTail...))
	return nil
}
