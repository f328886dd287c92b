//go:build integration && long

package apitwin

import (
	"bytes"
	"net/http"
	"regexp"
	"slices"
	"strings"
)

// comparedHeaders are the response headers that clients read.
var comparedHeaders = []string{"Allow", "Cache-Control", "Content-Type", "Location", "Retry-After", "Warning", "Www-Authenticate"}

// presentHeaders are compared without their values.
var presentHeaders = []string{"Audit-Id", "Etag"}

func (e exchange) observe(r response) object {
	return e.observeDecoded(r, decode(r.header.Get("Content-Type"), r.body))
}

// observeDecoded returns what is compared of a response.
func (e exchange) observeDecoded(r response, body any) object {
	headers := object{}
	for _, name := range comparedHeaders {
		for _, value := range r.header.Values(name) {
			if name == "Warning" { // each is compared on its own
				headers[name+": "+maskText(value)] = true
			} else {
				headers[name] = value
			}
		}
	}
	for _, name := range presentHeaders {
		headers[name] = r.header.Get(name) != ""
	}
	seen := object{"code": r.code, "headers": headers, "indented": bytes.HasPrefix(r.body, []byte("{\n"))}
	o := e.operation
	createsSubject := o.verb == "create" && o.subresource == ""
	if len(e.subject.objects) > 0 && !createsSubject {
		if o.subresource == "status" && r.code == http.StatusOK && o.verb != "get" {
			seen["changed"] = project(body, o.resource.sample().change("status"))
		}
		body = withoutControlled(body, o.resource.sample().Controlled)
	}
	seen["body"] = mask(body)
	return seen
}

// project returns the fields of value that shape has. No controller can change them before the response to a write.
func project(value, shape any) any {
	if conditions, isList := value.([]any); isList { // a patch merges them with those of controllers
		return mask(slices.DeleteFunc(slices.Clone(conditions), func(item any) bool {
			condition, _ := item.(object)
			return !bytes.Contains(format(shape), []byte(text(condition, "type")))
		}))
	}
	fields, isObject := shape.(object)
	if !isObject {
		return mask(value)
	}
	source, _ := value.(object)
	projected := object{}
	for key, inner := range fields {
		projected[key] = project(source[key], inner)
	}
	return projected
}

// withoutControlled removes the fields that controllers change from an object, or from those of a list or a Table.
func withoutControlled(value any, fields []string) any {
	o, ok := value.(object)
	if !ok || len(fields) == 0 || o["kind"] == "Status" {
		return value
	}
	for _, field := range fields {
		remove(o, strings.SplitN(field, ".", 3))
	}
	if metadata, ok := o["metadata"].(object); ok && metadata["managedFields"] != nil {
		// A controller takes over the fields that it writes, and may be the first to add an annotation.
		metadata["managedFields"] = slices.DeleteFunc(metadata["managedFields"].([]any), func(item any) bool {
			entry := item.(object)
			remove(entry, []string{"fieldsV1", "f:metadata", "f:annotations", "."})
			return entry["subresource"] == "status"
		})
	}
	items, _ := o["items"].([]any)
	for _, item := range items {
		withoutControlled(item, fields)
	}
	rows, _ := o["rows"].([]any)
	for _, item := range rows {
		row := item.(object)
		withoutControlled(row["object"], fields)
		clear(row["cells"].([]any)[1:]) // the cells after the name may show those fields
	}
	return o
}

// remove deletes a field, and the objects that have become empty by that.
func remove(o object, path []string) {
	inner, isObject := o[path[0]].(object)
	if len(path) > 1 && isObject {
		remove(inner, path[1:])
	}
	if len(path) == 1 || isObject && len(inner) == 0 {
		delete(o, path[0])
	}
}

// maskedFields have values that differ between any two clusters. Only their presence is compared.
var maskedFields = []string{
	"resourceVersion", "continue", "token", "nodePort", "serverAddress",
	"gitVersion", "gitCommit", "gitTreeState", "buildDate", "jwks_uri", "kid", "x", "y", "n",
}

// unorderedFields are lists whose order has no meaning.
var unorderedFields = []string{"paths", "resourceRules", "nonResourceRules"}

// asSet returns the items of a list as the keys of an object. It masks any other value.
func asSet(value any) any {
	list, ok := value.([]any)
	if !ok {
		return mask(value)
	}
	set := object{}
	for _, item := range list {
		set[string(format(item))] = true
	}
	return set
}

// maskedText has the parts of strings that differ between any two clusters.
var maskedText = regexp.MustCompile(strings.Join([]string{
	`20(2[1-9]|[3-9]\d)-\d\d-\d\d[T ]\d\d:\d\d:\d\d`, // the samples' own times are in 2020
	`[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}`,
	`(kube-api-access|generated)-\w{5}`,
	`^\d+[smhdy](\d+[smhd])?$`, // an age in a Table
	`^10\.\d+\.\d+\.\d+$`,      // a cluster IP
	`:3\d{4}/TCP`,              // a node port in a Table
	`(current: |ResourceVersion in object meta: |ResourceVersion in record \()\d+`,
	`Key: /[^,]+`, // the datastore's
	`Invalid value: "\{.*\}": |missing in '\{.*`, // a whole patched object
	`hash=[0-9A-F]+`,
	`(?s)-----BEGIN CERTIFICATE-----.*`,
}, "|"))

func maskText(s string) string { return maskedText.ReplaceAllString(s, "MASKED") }

// mask returns a copy of value without what legitimately varies.
func mask(value any) any {
	switch value := value.(type) {
	case string:
		return maskText(value)
	case []any:
		masked := make([]any, len(value))
		for i, item := range value {
			masked[i] = mask(item)
		}
		return masked
	case object:
		masked := object{}
		for key, item := range value {
			switch {
			case key == "managedFields":
				masked[key] = ownManagedFields(item)
			case slices.Contains(unorderedFields, key):
				masked[key] = asSet(item)
			case slices.Contains(maskedFields, key) && item != "" && item != nil:
				masked[key] = "MASKED"
			default:
				masked[maskText(key)] = mask(item)
			}
		}
		return masked
	}
	return value
}

// ownManagedFields returns the entries of the suite's own requests. They are keyed, because their order depends on
// their times.
func ownManagedFields(value any) object {
	own := object{}
	entries, _ := value.([]any)
	for _, item := range entries {
		entry, _ := item.(object)
		if manager := text(entry, "manager"); strings.HasPrefix(manager, "twin") {
			own[manager+"/"+text(entry, "operation")+"/"+text(entry, "subresource")] = mask(entry)
		}
	}
	return own
}
