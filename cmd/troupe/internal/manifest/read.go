package manifest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"slices"
	"strings"

	"golang.org/x/text/encoding/unicode"
	"golang.org/x/text/transform"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilerrors "k8s.io/apimachinery/pkg/util/errors"
	"k8s.io/cli-runtime/pkg/resource"

	"github.com/troupe-sh/troupe/api/checkreport"
)

// stdinSource is kubectl's name for standard input.
const stdinSource = "STDIN"

// read returns the objects in files, as "troupe apply" reads them. The findings are a rejected item for
// each document that is not an object, and a warned one for each file that repeats a key.
func read(files resource.FilenameOptions, stdin io.Reader) (documents []checkreport.Document, findings []checkreport.Item, err error) {
	builder := resource.NewLocalBuilder().Unstructured().Schema(typeValidator{}).ContinueOnError()
	var piped []byte
	if slices.Contains(files.Filenames, "-") { // the builder would consume it, and it is needed twice
		if piped, err = io.ReadAll(transform.NewReader(stdin, unicode.BOMOverride(unicode.UTF8.NewDecoder()))); err != nil {
			return nil, nil, fmt.Errorf("read standard input: %w", err)
		}
		builder.Stream(bytes.NewReader(piped), stdinSource)
		files.Filenames = slices.DeleteFunc(slices.Clone(files.Filenames), func(name string) bool { return name == "-" })
	}
	result := builder.FilenameParam(false, &files).Flatten().Do()
	if err := result.Err(); err != nil {
		return nil, nil, err
	}
	err = result.Visit(func(info *resource.Info, err error) error {
		if err != nil {
			return err
		}
		text, err := json.Marshal(info.Object)
		if err == nil {
			documents = append(documents, checkreport.Document{Source: info.Source, Object: text})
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
	seen := map[string]bool{}
	for _, d := range documents {
		if seen[d.Source] {
			continue
		}
		seen[d.Source] = true
		text := piped
		if d.Source != stdinSource {
			text = readAgain(d.Source)
		}
		if warnings := repeatedKeys(text); len(warnings) > 0 {
			findings = append(findings, checkreport.Item{Source: d.Source, Result: checkreport.Warned, Warnings: warnings})
		}
	}
	return documents, findings, nil
}

// readAgain returns the text of a regular file. It returns nil for a URL, a pipe or a kustomization.
func readAgain(source string) []byte {
	if info, err := os.Stat(source); err != nil || !info.Mode().IsRegular() {
		return nil
	}
	text, _ := os.ReadFile(source) // the builder has just read it
	return text
}

// typeValidator rejects a document without a type. The decoder's own error would quote the document, which can be a secret.
type typeValidator struct{}

// ValidateBytes implements [resource.ContentValidator].
func (v typeValidator) ValidateBytes(data []byte) error {
	var t metav1.TypeMeta
	if json.Unmarshal(data, &t) != nil || t.APIVersion == "" || t.Kind == "" {
		return errors.New("a document has no apiVersion or no kind: add them, or keep files that are not manifests elsewhere")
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
