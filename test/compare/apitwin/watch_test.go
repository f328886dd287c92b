//go:build integration && long

package apitwin

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"reflect"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/runtime/serializer/streaming"
	"k8s.io/apimachinery/pkg/watch"
)

// watch opens a watch, changes and deletes its subject, and returns the events up to the deletion.
func (e exchange) watch() object {
	ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
	defer cancel()
	stream, err := e.server.open(ctx, e.expand())
	if err != nil || stream.StatusCode != http.StatusOK {
		return object{"response": e.observe(read(stream, err))}
	}
	defer stream.Body.Close()
	body := bufio.NewReader(stream.Body)
	if version := e.plan.query.Get("resourceVersion"); version == "" || version == "0" {
		_, _ = body.Peek(1) // the initial event must precede the change; readEvents reports an error
	}
	if _, err := e.server.call(http.MethodPatch, e.subject.path(), e.subject.resource.sample().change("")); err != nil {
		return object{"change": err.Error()}
	}
	e.subject.deleteOn(e.server)
	return object{"response": e.observeDecoded(response{code: stream.StatusCode, header: stream.Header}, nil), "events": e.readEvents(stream.Header.Get("Content-Type"), body)}
}

func (e exchange) readEvents(contentType string, stream io.Reader) (events []any) {
	next := eventReader(contentType, io.NopCloser(stream))
	controlled := e.subject.resource.sample().Controlled
	for {
		event, err := next()
		if errors.Is(err, io.EOF) {
			return events
		}
		if err != nil {
			return append(events, err.Error())
		}
		body := decode(contentType, event.Object.Raw)
		content, eventType := string(format(body)), watch.EventType(event.Type)
		periodic := eventType == watch.Bookmark && !strings.Contains(content, metav1.InitialEventsAnnotationKey)
		byController := len(controlled) > 0 && eventType == watch.Modified && !strings.Contains(content, changeMarker)
		if periodic || byController {
			continue
		}
		if table, ok := body.(object); ok && len(controlled) > 0 {
			delete(table, "columnDefinitions") // only the first event has them, which may be a controller's
		}
		seen := object{"type": event.Type, "object": mask(withoutControlled(body, controlled))}
		repeated := len(controlled) > 0 && len(events) > 0 && reflect.DeepEqual(events[len(events)-1], seen)
		if !repeated {
			events = append(events, seen)
		}
		if eventType == watch.Deleted || eventType == watch.Error || strings.Contains(content, `"deletionTimestamp"`) {
			return events
		}
	}
}

// eventReader returns a function that reads the next event of a watch.
func eventReader(contentType string, body io.ReadCloser) func() (metav1.WatchEvent, error) {
	if strings.HasPrefix(contentType, runtime.ContentTypeProtobuf) {
		frames := streaming.NewDecoder(protobuf.LengthDelimitedFramer.NewFrameReader(body), protobuf.NewRawSerializer(scheme, scheme))
		return func() (event metav1.WatchEvent, err error) {
			_, _, err = frames.Decode(nil, &event)
			return event, err
		}
	}
	lines := json.NewDecoder(body)
	return func() (event metav1.WatchEvent, err error) {
		err = lines.Decode(&event)
		return event, err
	}
}
