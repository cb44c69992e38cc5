# Reads an attribute of a class with slots in place, as the interpreter does once it has specialized the code.
# A field is never a copy, so Python has nothing to publish or withdraw when it changes.

from cpython.object cimport PyObject, PyObject_TypeCheck, PyTypeObject

cdef extern from "<structmember.h>":
    enum: T_OBJECT_EX

    ctypedef struct PyMemberDef:
        int type
        Py_ssize_t offset

    ctypedef struct PyMemberDescrObject:
        PyMemberDef* d_member

    PyTypeObject PyMemberDescr_Type

cdef struct Field:
    PyTypeObject* owner  # borrowed
    Py_ssize_t offset

cdef inline Field field_of(type owner, str name) except *:
    descriptor = owner.__dict__.get(name)
    if not PyObject_TypeCheck(descriptor, &PyMemberDescr_Type):
        raise TypeError(f"{owner.__name__}.{name} is not a slot")
    cdef PyMemberDef* member = (<PyMemberDescrObject*> descriptor).d_member
    if member.type != T_OBJECT_EX:
        raise TypeError(f"{owner.__name__}.{name} does not hold an object")
    return Field(<PyTypeObject*> owner, member.offset)

cdef inline object read_field(object instance, Field field):
    cdef PyObject* value = NULL
    if PyObject_TypeCheck(instance, field.owner):
        value = (<PyObject**> (<char*> <PyObject*> instance + field.offset))[0]
    if value == NULL:
        raise TypeError("the object does not have this field")
    return <object> value
