package journal

// This file has the typed reads of a replica. A function's name states what happens to an object that
// cannot be decoded:
//
//	reads                 returns an error  panics         skips the object
//	one object by name    Get               MustGet        GetOrSkip
//	one object by key     Lookup            MustLookup     LookupOrSkip
//	a namespace, or all   List              MustList       ListOrSkip
//	an index term         Index             MustIndex      IndexOrSkip
//	one record            Decode            MustDecode     DecodeOrSkip
//	several records       DecodeAll         MustDecodeAll  DecodeAllOrSkip
//
// Return the error where a request can fail, and wherever an object restricts access. Panic in an actor,
// whose supervisor reports the failure. Skip where one bad object must not stop the work on all others.
//
// A missing object is nil and never an error. Results are shared: deep-copy an object before modifying it.
//
// Importers compile the generic functions again, so keep their bodies short.

import (
	"fmt"
	"reflect"

	"github.com/troupe-sh/troupe/api"
)

// Getter finds a record by key. [Hub] and [State] implement it.
type Getter interface {
	Get(api.Key) (*Record, bool)
}

// Lister lists the records of a resource. [Hub] and [State] implement it.
type Lister interface {
	List(resource, namespace string) []*Record
}

// Indexer finds the records that have an index term. [Hub] and [State] implement it.
type Indexer interface {
	Index(term, resource string) []*Record
}

// Resource returns the resource of the built-in kind T, such as "deployments.apps" for *appsv1.Deployment.
// It panics for any other type, which is a bug in the caller.
func Resource[T api.Object]() string {
	var none T
	return resourceOf(none)
}

// Key returns the key of an object of the built-in kind T.
func Key[T api.Object](namespace, name string) api.Key {
	return api.Key{Resource: Resource[T](), Namespace: namespace, Name: name}
}

// Get returns an object of the built-in kind T, or nil if it does not exist. The namespace of a
// cluster-scoped object is empty. The object is shared: deep-copy it before modifying it.
func Get[T api.Object](from Getter, namespace, name string) (T, error) {
	return Lookup[T](from, Key[T](namespace, name))
}

// MustGet is like [Get], but panics if the object cannot be decoded.
func MustGet[T api.Object](from Getter, namespace, name string) T {
	return MustLookup[T](from, Key[T](namespace, name))
}

// GetOrSkip is like [Get], but returns nil if the object cannot be decoded.
func GetOrSkip[T api.Object](from Getter, namespace, name string) T {
	return LookupOrSkip[T](from, Key[T](namespace, name))
}

// Lookup returns the object with the key, or nil if it does not exist. An object that is not a T counts as
// undecodable, so use [api.Object] for T if the key's resource varies.
func Lookup[T api.Object](from Getter, key api.Key) (T, error) {
	return Decode[T](recordOrNil(from, key))
}

// MustLookup is like [Lookup], but panics if the object cannot be decoded.
func MustLookup[T api.Object](from Getter, key api.Key) T {
	return MustDecode[T](recordOrNil(from, key))
}

// LookupOrSkip is like [Lookup], but returns nil if the object cannot be decoded.
func LookupOrSkip[T api.Object](from Getter, key api.Key) T {
	return DecodeOrSkip[T](recordOrNil(from, key))
}

// List returns the objects of the built-in kind T in namespace, or in all namespaces if it is empty, sorted by key.
func List[T api.Object](from Lister, namespace string) ([]T, error) {
	return DecodeAll[T](from.List(Resource[T](), namespace))
}

// MustList is like [List], but panics if an object cannot be decoded.
func MustList[T api.Object](from Lister, namespace string) []T {
	return MustDecodeAll[T](from.List(Resource[T](), namespace))
}

// ListOrSkip is like [List], but omits the objects that cannot be decoded.
func ListOrSkip[T api.Object](from Lister, namespace string) []T {
	return DecodeAllOrSkip[T](from.List(Resource[T](), namespace))
}

// Index returns the objects of the built-in kind T that have an index term, such as [api.OnNode], sorted by key.
func Index[T api.Object](from Indexer, term string) ([]T, error) {
	return DecodeAll[T](from.Index(term, Resource[T]()))
}

// MustIndex is like [Index], but panics if an object cannot be decoded.
func MustIndex[T api.Object](from Indexer, term string) []T {
	return MustDecodeAll[T](from.Index(term, Resource[T]()))
}

// IndexOrSkip is like [Index], but omits the objects that cannot be decoded.
func IndexOrSkip[T api.Object](from Indexer, term string) []T {
	return DecodeAllOrSkip[T](from.Index(term, Resource[T]()))
}

// Decode returns the object of record, or nil if record is nil, as one side of a [Changed] can be. An object
// that is not a T counts as undecodable, so use [api.Object] for T if the record's resource varies.
func Decode[T api.Object](record *Record) (T, error) {
	var none T
	if record == nil {
		return none, nil
	}
	object, err := record.Object()
	if typed, ok := object.(T); ok && err == nil {
		return typed, nil
	}
	return none, readError(record, object, err)
}

// MustDecode is like [Decode], but panics if the object cannot be decoded.
func MustDecode[T api.Object](record *Record) T {
	object, err := Decode[T](record)
	if err != nil {
		panic(err) // the calling actor chose to leave the error to its supervisor
	}
	return object
}

// DecodeOrSkip is like [Decode], but returns nil if the object cannot be decoded.
func DecodeOrSkip[T api.Object](record *Record) T {
	object, _ := objectOrNil(record).(T)
	return object
}

// DecodeAll returns the objects of records in a new slice, or nil and the first error of [Decode].
func DecodeAll[T api.Object](records []*Record) ([]T, error) {
	if len(records) == 0 {
		return nil, nil
	}
	objects := make([]T, len(records))
	for i, record := range records {
		object, err := Decode[T](record)
		if err != nil {
			return nil, err
		}
		objects[i] = object
	}
	return objects, nil
}

// MustDecodeAll is like [DecodeAll], but panics if an object cannot be decoded.
func MustDecodeAll[T api.Object](records []*Record) []T {
	objects, err := DecodeAll[T](records)
	if err != nil {
		panic(err) // as in MustDecode
	}
	return objects
}

// DecodeAllOrSkip is like [DecodeAll], but omits the objects that cannot be decoded.
func DecodeAllOrSkip[T api.Object](records []*Record) []T {
	if len(records) == 0 {
		return nil
	}
	objects := make([]T, 0, len(records))
	for _, record := range records {
		if object, ok := objectOrNil(record).(T); ok {
			objects = append(objects, object)
		}
	}
	return objects
}

// resourceByType saves each read the allocation of joining a resource and its group.
var resourceByType = func() map[reflect.Type]string {
	resources := map[reflect.Type]string{}
	for _, kind := range api.Kinds() {
		resources[reflect.TypeOf(kind.New())] = kind.GroupResource().String()
	}
	return resources
}()

// resourceOf returns the resource for the type of object, which can be a nil pointer.
func resourceOf(object any) string {
	resource, ok := resourceByType[reflect.TypeOf(object)]
	if !ok {
		panic(fmt.Errorf("resource of %T: not a built-in kind", object)) // a wrong type argument, never bad input
	}
	return resource
}

// recordOrNil relies on the boolean alone, by which a Getter can hide a record from a user.
func recordOrNil(from Getter, key api.Key) *Record {
	if record, ok := from.Get(key); ok {
		return record
	}
	return nil
}

// objectOrNil returns nil if record is nil or cannot be decoded.
func objectOrNil(record *Record) api.Object {
	if record == nil {
		return nil
	}
	object, err := record.Object()
	if err != nil {
		return nil
	}
	return object
}

// readError explains why the result of [Record.Object] is unusable: it failed, or object has the wrong type.
func readError(record *Record, object api.Object, err error) error {
	if err != nil {
		return fmt.Errorf("read %s: %w", record.Key, err)
	}
	return fmt.Errorf("read %s: unexpected type %T", record.Key, object)
}
