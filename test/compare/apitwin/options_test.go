//go:build integration && long

package apitwin

import (
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
)

// plan is a request before it is addressed to a server.
type plan struct {
	message            // its target is the path template, and its body is still missing
	query   url.Values // see exchange.expand for the variables
	// absent means that the object does not exist before the request. A create has that by default.
	absent   bool
	editBody func(object) object
	editText func([]byte) []byte // follows editBody and the encoding
}

func (c combination) plan() *plan {
	o := c.operation
	p := &plan{
		message:  message{method: o.method, target: o.path, user: administrator, header: http.Header{}},
		query:    url.Values{},
		absent:   o.verb == "create" && o.subresource == "",
		editBody: func(o object) object { return o },
		editText: func(text []byte) []byte { return text },
	}
	for _, a := range c.options {
		a.apply(p)
	}
	return p
}

func ordinary(name string, apply func(*plan)) option { return option{name: name, apply: apply} }

func (a option) exclusively() option {
	a.exclusive = true
	return a
}

func (a option) exclusiveEverywhere() option {
	a.everywhere = true
	return a.exclusively()
}

// exclusiveIf makes an option exclusive for the operations that reject it. Each of those still gets it.
func (a option) exclusiveIf(rejected bool) option {
	a.exclusive, a.everywhere = rejected, rejected
	return a
}

// and returns the option that applies a and b.
func (a option) and(b option) option {
	return ordinary(a.name+" "+b.name, func(p *plan) { a.apply(p); b.apply(p) })
}

// none is the option that leaves a dimension out.
func none(dimension string) option { return ordinary("no "+dimension, func(*plan) {}) }

func query(text string) option {
	values, err := url.ParseQuery(text)
	if err != nil {
		panic(err)
	}
	return ordinary(text, func(p *plan) { maps.Copy(p.query, values) })
}

func header(name, value string) option {
	return ordinary(name+": "+value, func(p *plan) { p.header.Set(name, value) })
}

func as(u user) option { return ordinary(string(u), func(p *plan) { p.user = u }) }

func method(name string) option { return ordinary("method "+name, func(p *plan) { p.method = name }) }

func editPath(name string, edit func(string) string) option {
	return ordinary(name, func(p *plan) { p.target = edit(p.target) })
}

func inBody(fields string) option {
	return ordinary("body with "+fields, func(p *plan) {
		p.editBody = func(o object) object { return merge(o, parse([]byte(fields))) }
	})
}

func editText(name string, edit func([]byte) []byte) option {
	return ordinary(name, func(p *plan) { p.editText = edit })
}

const selectByLabel = "labelSelector=case=$CASE"

// dimensionsOf returns the ways in which the requests of an operation vary.
func dimensionsOf(o *operation) []dimension {
	all := []dimension{
		{as(administrator), as(tenant).exclusiveIf(!o.allowsTenant), as(anonymous).exclusiveEverywhere(), as(invalidToken).exclusively()},
		{ordinary("HTTP/2", func(*plan) {}), ordinary("HTTP/1.1", func(p *plan) { p.http1 = true })},
		{none("extra parameter"), query("unknown=1"), query("timeout=1m"), query("timeout=soon").exclusively()},
		acceptDimension(o),
		pathDimension(o),
	}
	if strings.Contains(o.path, "{name}") && o.resource.sample() != nil && o.verb != "watch" {
		all = append(all, dimension{none("absence"), ordinary("absent object", func(p *plan) { p.absent = true }).exclusiveEverywhere()})
	}
	for _, group := range parameterGroups {
		if slices.Contains(o.parameters, group.parameters[0]) {
			all = append(all, group.dimensions(o)...)
		}
	}
	return all
}

func acceptDimension(o *operation) dimension {
	const meta = ";g=meta.k8s.io;v=v1;as="
	partial := "PartialObjectMetadata"
	if o.verb == "list" || o.verb == "deletecollection" {
		partial += "List"
	}
	d := dimension{
		none("Accept"), header("Accept", "*/*"), header("Accept", "application/vnd.kubernetes.protobuf, application/json"),
		header("Accept", "application/json"+meta+"Table, application/json"),
		header("Accept", "application/vnd.kubernetes.protobuf"+meta+partial+", application/json"+meta+partial+", application/json"),
		header("Accept", "text/html").exclusively(), header("Accept", runtime.ContentTypeCBOR).exclusively(), header("Accept", "application/json"+meta+"Absent").exclusively(),
	}
	for _, mediaType := range o.produces {
		if mediaType != "*/*" {
			streamsYAML := o.verb == "watch" && mediaType == runtime.ContentTypeYAML
			streamsOtherVerb := o.verb != "watch" && strings.Contains(mediaType, "stream=watch")
			d = append(d, header("Accept", mediaType).exclusiveIf(streamsYAML || streamsOtherVerb))
		}
	}
	if o.verb == "get" || o.verb == "list" {
		d = append(d, header("Accept", "application/json"+meta+"Table").and(query("includeObject=Object")).exclusively())
	}
	if o.resource != nil && o.resource.custom() {
		d = append(d, header("Accept", runtime.ContentTypeProtobuf).exclusiveIf(true))
	}
	if o.resource == nil {
		d = append(d, header("Accept", "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList, application/json"))
	}
	return d
}

// pathDimension has the paths and methods that careless programs send.
func pathDimension(o *operation) dimension {
	d := dimension{
		none("change of path"),
		editPath("final slash toggled", func(path string) string {
			if trimmed, ok := strings.CutSuffix(path, "/"); ok {
				return trimmed
			}
			return path + "/"
		}),
		editPath("two first slashes", func(path string) string { return "/" + path }).exclusively(),
		method(http.MethodOptions).exclusively(),
	}
	if o.resource == nil {
		return append(d, method(http.MethodHead).exclusively(), method(http.MethodPost).exclusively())
	}
	if o.verb == "get" || o.verb == "list" {
		d = append(d, method(http.MethodHead).exclusively())
	}
	replace := func(name, old, with string) option {
		return editPath(name, func(path string) string { return strings.Replace(path, old, with, 1) })
	}
	if strings.Contains(o.path, "{namespace}") {
		empty := replace("empty namespace", "{namespace}", "")
		d = append(d, empty.exclusiveEverywhere(), empty.and(as(tenant)).exclusiveEverywhere(), empty.and(as(anonymous)).exclusively())
		if o.verb != "watch" { // which would wait for nothing
			d = append(d, replace("absent namespace", "{namespace}", "absent").exclusively())
		}
	}
	if strings.Contains(o.path, "{name}") {
		// Without a name, the path is that of the collection. The selector keeps a delete from other objects.
		empty := replace("empty name", "{name}", "").and(query(selectByLabel))
		d = append(d, empty.exclusiveEverywhere(), empty.and(as(tenant)).exclusively(), empty.and(as(anonymous)).exclusively(),
			replace("dot segment", "{name}", "other/../{name}").exclusively(), replace("escaped slash", "{name}", "{name}%2Fother").exclusively())
		if o.verb != "watch" {
			d = append(d, replace("dot as name", "{name}", ".").exclusively())
		}
	}
	return d
}

// parameterGroups covers the query parameters of the OpenAPI document. A group applies to the operations that have
// its first parameter.
var parameterGroups = []struct {
	parameters []string
	dimensions func(*operation) []dimension
}{
	{[]string{"pretty"}, fixed(none("pretty"), query("pretty=true"))},
	{[]string{"dryRun"}, dryRunDimensions},
	{[]string{"fieldManager", "force"}, writeDimensions},
	{[]string{"fieldValidation"}, contentDimensions},
	{[]string{"propagationPolicy", "gracePeriodSeconds", "orphanDependents", "ignoreStoreReadErrorWithClusterBreakingPotential"}, deleteDimensions},
	{[]string{"labelSelector", "fieldSelector", "shardSelector"}, selectorDimensions},
	{[]string{"limit", "continue"}, pagingDimensions},
	{[]string{"resourceVersion", "resourceVersionMatch", "sendInitialEvents", "allowWatchBookmarks", "timeoutSeconds", "watch"}, versionDimensions},
	{[]string{"stdout", "container", "command", "stdin", "stderr", "tty"}, fixed(
		query("container=app&command=true&stdin=true&stdout=true&stderr=true&tty=true"),
		query("container=absent&command=true&stdout=true").exclusiveEverywhere(), none("stream").exclusiveEverywhere())},
	{[]string{"follow", "previous", "sinceSeconds", "tailLines", "limitBytes", "timestamps", "stream", "insecureSkipTLSVerifyBackend"}, fixed(
		none("log option"), query("container=app&follow=true&timestamps=true&tailLines=1&limitBytes=10"), query("previous=true&sinceSeconds=1&insecureSkipTLSVerifyBackend=true"),
		query("container=absent").exclusively(), query("stream=Stderr").exclusively(), query("tailLines=-1").exclusively())},
	{[]string{"ports"}, fixed(none("ports"), query("ports=80"), query("ports=many").exclusively())},
	{[]string{"path"}, fixed(none("path parameter"), query("path=index.html"))},
}

func fixed(options ...option) func(*operation) []dimension {
	return func(*operation) []dimension { return []dimension{options} }
}

func contentType(mediaType string) option { return header("Content-Type", mediaType) }

// writeDimensions has the encodings of a body, and the four patch types.
func writeDimensions(o *operation) []dimension {
	manager := query("fieldManager=twin-manager")
	others := dimension{contentType("text/plain").exclusively(), contentType("application/x-www-form-urlencoded").exclusively()}
	if o.verb != "patch" {
		if !o.resource.custom() { // kube-apiserver panics on protobuf for a custom resource
			others = append(others, contentType(runtime.ContentTypeProtobuf))
		}
		return []dimension{{none("fieldManager"), manager}, append(dimension{
			contentType(runtime.ContentTypeJSON), contentType(runtime.ContentTypeYAML), contentType("application/json; charset=utf-8"), none("Content-Type"),
			contentType(runtime.ContentTypeCBOR).exclusively(),
		}, others...)}
	}
	apply, mergePatch := contentType(string(types.ApplyYAMLPatchType)), contentType(string(types.MergePatchType))
	d := dimension{
		mergePatch, mergePatch.and(manager), contentType(string(types.JSONPatchType)),
		contentType(string(types.StrategicMergePatchType)).exclusiveIf(o.resource.custom()),
		apply.and(manager).and(query("force=true")).exclusiveIf(o.resource.custom() && o.subresource == "scale"),
		apply.and(manager).and(ordinary("as a create", func(p *plan) { p.absent = true })).exclusiveIf(o.subresource != ""),
	}
	// Every operation gets each patch type also as a dry run, with which GitOps tools begin.
	for _, patchType := range d[1:] {
		d = append(d, patchType.and(query("dryRun=All")).exclusiveIf(patchType.exclusive))
	}
	d = append(d, apply.and(manager).exclusiveEverywhere(), apply.and(manager).and(query("force=True")).exclusively(), apply.exclusively(),
		mergePatch.and(query("force=true")).exclusively(), contentType(runtime.ContentTypeJSON).exclusively(), none("Content-Type").exclusively())
	return []dimension{append(d, others...)}
}

func dryRunDimensions(o *operation) []dimension {
	d := dimension{none("dryRun"), query("dryRun=true").exclusively()}
	if o.verb != "patch" { // see writeDimensions
		d = append(d, query("dryRun=All"))
	}
	return []dimension{d}
}

// withDuplicateField repeats a field of a JSON or YAML body. Protobuf has no such mistake.
func withDuplicateField(body []byte) []byte {
	switch text := string(body); {
	case strings.HasPrefix(text, `[{`):
		return []byte(`[{"op":"add",` + text[2:])
	case strings.HasPrefix(text, `{"`):
		return []byte(`{"metadata":{},"metadata":{},` + text[1:])
	case strings.HasPrefix(text, "apiVersion:"):
		return []byte("apiVersion: v1\n" + text)
	}
	return body
}

// contentDimensions has the mistakes in a body, with the kinds of field validation.
func contentDimensions(o *operation) []dimension {
	unknown := inBody(`{"unknown": 1}`)
	duplicate := editText("duplicate field", withDuplicateField)
	strict := query("fieldValidation=Strict")
	d := dimension{
		none("mistake"), strict, duplicate.and(query("fieldValidation=Warn")),
		unknown.exclusiveEverywhere(), unknown.and(query("fieldValidation=Ignore")).exclusively(), unknown.and(strict).exclusiveEverywhere(),
		duplicate.and(strict).exclusively(), query("fieldValidation=strict").exclusively(),
		inBody(`{"metadata": {"labels": {"not valid": "!"}}}`).exclusiveEverywhere(), inBody(`{"metadata": {"labels": 1}}`).exclusively(),
		inBody(`{"metadata": {"name": ""}}`).exclusively(), inBody(`{"metadata": {"namespace": "default"}}`).exclusively(),
		inBody(`{"metadata": {"resourceVersion": "1"}}`).exclusiveEverywhere(), inBody(`{"metadata": {"resourceVersion": "old"}}`).exclusively(),
		inBody(`{"metadata": {"uid": "other"}}`).exclusively(),
		inBody(`{"kind": "Absent"}`).exclusively(), inBody(`{"kind": "", "apiVersion": ""}`).exclusively(),
		editText("empty body", func([]byte) []byte { return nil }).exclusively(),
		editText("truncated body", func(text []byte) []byte { return text[:min(len(text), 9)] }).exclusively(),
	}
	if o.verb == "create" && o.subresource == "" && o.resource.sample() != nil {
		d = append(d, ordinary("existing object", func(p *plan) { p.absent = false }).exclusiveEverywhere(),
			inBody(`{"metadata": {"name": "", "generateName": "generated-"}}`).and(query("dryRun=All")).exclusiveEverywhere(),
			inBody(`{"metadata": {"namespace": "twin"}}`).and(editPath("empty namespace", func(path string) string {
				return strings.Replace(path, "{namespace}", "", 1)
			})).exclusiveEverywhere())
	}
	if o.kind.Kind == "Widget" {
		d = append(d, inBody(`{"spec": {"replicas": 10}}`).exclusiveEverywhere()) // breaks the CEL rule
	}
	if o.verb == "update" && o.subresource != "status" { // which would overwrite a controller's at random
		d = append(d, inBody(`{"metadata": {"resourceVersion": ""}}`).exclusiveEverywhere())
	}
	return []dimension{d}
}

func deleteDimensions(*operation) []dimension {
	options := func(fields string) option { return inBody(fields).and(contentType(runtime.ContentTypeJSON)) }
	return []dimension{{
		none("DeleteOptions"), query("propagationPolicy=Background"), query("propagationPolicy=Foreground"), query("propagationPolicy=Orphan"),
		query("orphanDependents=false&gracePeriodSeconds=0"), options(`{"kind": "DeleteOptions", "apiVersion": "v1", "dryRun": ["All"], "gracePeriodSeconds": 5}`),
		query("propagationPolicy=Sideways").exclusively(), query("ignoreStoreReadErrorWithClusterBreakingPotential=true").exclusively(),
		options(`{"preconditions": {"uid": "other"}}`).exclusiveEverywhere(), options(`{"preconditions": {"resourceVersion": "1"}}`).exclusively(),
		options(`{"kind": "Absent"}`).exclusively(), inBody(`{"gracePeriodSeconds": 0}`).and(contentType("text/plain")).exclusively(),
	}}
}

// fieldSelectors select the samples by a field that only their kind has.
var fieldSelectors = map[string]string{
	"/v1, Kind=Pod": "spec.nodeName=", "/v1, Kind=Secret": "type=Opaque", "/v1, Kind=Event": "involvedObject.name=absent",
	"twin.example/v1, Kind=Widget": "spec.colour=red",
}

func selectorDimensions(o *operation) []dimension {
	d := dimension{
		query(selectByLabel), query("labelSelector=case in ($CASE),!absent"), query("fieldSelector=metadata.name=$NAME"),
		query("labelSelector=a b").exclusively(), query("fieldSelector=absent=1").exclusiveEverywhere(),
		query(selectByLabel + "&shardSelector=nonsense").exclusively(),
	}
	if o.verb == "deletecollection" {
		d = append(d, query("labelSelector=case in ($CASE,"+otherNamespace+")"))
	}
	if selector := fieldSelectors[o.resource.groupVersion.WithKind(o.resource.Kind).String()]; selector != "" && !strings.Contains(o.path, "{name}") {
		d = append(d, query(selectByLabel+"&fieldSelector="+selector))
	}
	if o.verb == "list" { // a watch or a delete would reach other requests' objects
		d = append(d, none("selector"), query("labelSelector=case=nothing").exclusiveEverywhere())
	}
	return []dimension{d}
}

func pagingDimensions(o *operation) []dimension {
	if o.verb != "list" {
		return []dimension{{none("limit"), query("limit=10"), query("limit=10&continue=nonsense").exclusively()}}
	}
	return []dimension{{none("limit"), query("limit=2"), query("limit=500"), query("limit=many").exclusively(), query("limit=2&continue=nonsense").exclusively()}}
}

func versionDimensions(o *operation) []dimension {
	const future = "resourceVersion=999999999999"
	invalid := query("resourceVersion=old").exclusively()
	switch o.verb {
	case "get":
		return []dimension{{none("resourceVersion"), query("resourceVersion=0"), query("resourceVersion=$CREATED"), query(future).exclusively(), invalid}}
	case "list":
		return []dimension{{
			none("resourceVersion"), query("resourceVersion=0"), query("resourceVersion=$LATEST&timeoutSeconds=50"),
			query("resourceVersion=$LATEST&resourceVersionMatch=NotOlderThan"), query("resourceVersion=$CREATED&resourceVersionMatch=Exact"),
			query("resourceVersionMatch=Exact").exclusively(), query("sendInitialEvents=true").exclusively(), query(future).exclusively(), invalid,
		}}
	case "watch":
		const initial = "resourceVersionMatch=NotOlderThan&sendInitialEvents="
		deprecated := strings.Contains(o.path, "/watch/")
		return []dimension{{
			none("resourceVersion"), query("resourceVersion=0"), query("resourceVersion=$CREATED&allowWatchBookmarks=true&timeoutSeconds=50"),
			query(initial + "true&allowWatchBookmarks=true").exclusiveIf(deprecated), query(initial + "false&resourceVersion=$CREATED").exclusiveIf(deprecated),
			query(initial + "true").exclusively(), query("resourceVersionMatch=Exact&resourceVersion=$CREATED").exclusively(),
			query(future + "&timeoutSeconds=5").exclusively(), invalid,
		}}
	}
	return []dimension{{none("resourceVersion"), invalid}}
}
