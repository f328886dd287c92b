package manifest

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/cli-runtime/pkg/resource"

	"github.com/troupe-sh/troupe/api/checkreport"
	"github.com/troupe-sh/troupe/cmd/troupe/internal/manifestfiles"
)

// read returns the objects in the results of [manifestfiles.Read], as "troupe apply" parses them. The findings are a
// rejected item for each document that is not an object, and a warned one for each file that repeats a key.
func read(files []manifestfiles.File, rest resource.FilenameOptions) (documents []checkreport.Document, findings []checkreport.Item, err error) {
	builder := resource.NewLocalBuilder().Unstructured().Schema(typeValidator{}).ContinueOnError()
	for _, f := range files {
		if f.Err != nil {
			findings = append(findings, checkreport.Item{Result: checkreport.Rejected, Errors: []string{fmt.Sprintf("error reading %s: %v", f.Name, f.Err)}})
		} else {
			f.AddTo(builder)
		}
	}
	const enforceNamespace = false
	builder.FilenameParam(enforceNamespace, &rest)
	builder.Stream(strings.NewReader(""), "") // without any input, the builder would ask for arguments
	result := builder.Flatten().Do()
	if err := result.Err(); err != nil {
		return nil, nil, err
	}
	hasObjects := map[string]bool{} // by source
	err = result.Visit(func(info *resource.Info, err error) error {
		if err != nil {
			return err
		}
		text, err := json.Marshal(info.Object)
		if err == nil {
			documents = append(documents, checkreport.Document{Source: info.Source, Object: text})
			hasObjects[info.Source] = true
		}
		return err
	})
	if err != nil {
		for _, err := range utilerrors.Flatten(utilerrors.NewAggregate([]error{err})).Errors() {
			text := withoutValidateFlag.Replace(err.Error())
			if strings.HasPrefix(text, "error parsing ") { // the builder gives up on the file
				text += " (lines count from the start of the document; the file's later documents were not checked)"
			}
			findings = append(findings, checkreport.Item{Result: checkreport.Rejected, Errors: []string{text}})
		}
	}
	if len(documents)+len(findings) == 0 {
		return nil, nil, errors.New("the input has no objects: check the path, and add -R for subdirectories")
	}
	for _, f := range files {
		if !hasObjects[f.Name] {
			continue
		}
		if warnings := repeatedKeys(f.Text); len(warnings) > 0 {
			findings = append(findings, checkreport.Item{Source: f.Name, Result: checkreport.Warned, Warnings: warnings})
		}
	}
	return documents, findings, nil
}

// typeValidator rejects a document without a type. The decoder's own error would quote the document, which can be a secret.
type typeValidator struct{}

// ValidateBytes implements [resource.ContentValidator].
func (v typeValidator) ValidateBytes(data []byte) error {
	var t metav1.TypeMeta
	if json.Unmarshal(data, &t) != nil || t.APIVersion == "" || t.Kind == "" {
		return errors.New("a document has no apiVersion or no kind: add them, or pass --skip-unknown if the file is not a manifest")
	}
	if t.Kind != "List" {
		return nil
	}
	var list struct{ Items []json.RawMessage }
	err := json.Unmarshal(data, &list)
	for _, item := range list.Items {
		err = cmp.Or(err, v.ValidateBytes(item))
	}
	return err
}

// withoutValidateFlag removes what the builder adds to the error of a validator. This command has no such flag.
var withoutValidateFlag = strings.NewReplacer("; if you choose to ignore these errors, turn validation off with --validate=false", "", "error validating data: ", "")
