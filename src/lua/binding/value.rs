//! Lua values. Heap objects borrow their Lua state for `'v`, during which no garbage is collected.

use std::marker::PhantomData;
use std::ptr::null_mut;

use super::ffi::{self, Content, TValue, tag};

#[derive(Clone, Copy, Default)]
pub(crate) enum Value<'v> {
    #[default]
    Nil,
    Boolean(bool),
    /// `cjson.null`, the only userdata.
    JsonNull,
    Number(f64),
    String(LuaString<'v>),
    Table(Table<'v>),
    Function(FunctionOrCoroutine<'v>),
    Coroutine(FunctionOrCoroutine<'v>),
}

#[derive(Clone, Copy)]
pub(crate) struct LuaString<'v>(pub(super) *mut ffi::StringHeader, PhantomData<&'v ()>);

/// A Lua table. All access is raw, and Lua charges the running script for the steps of a lookup.
#[derive(Clone, Copy)]
pub(crate) struct Table<'v>(pub(super) *mut ffi::LuaHeapObject, PhantomData<&'v ()>);

/// A Lua function or coroutine, which Rust code passes around but never inspects.
#[derive(Clone, Copy)]
pub(crate) struct FunctionOrCoroutine<'v>(*mut ffi::LuaHeapObject, PhantomData<&'v ()>);

impl Value<'_> {
    /// Returns the value's type name, like Lua's `type`.
    pub(crate) const fn type_name(self) -> &'static str {
        match self {
            Self::Nil => "nil",
            Self::Boolean(_) => "boolean",
            Self::JsonNull => "userdata",
            Self::Number(_) => "number",
            Self::String(_) => "string",
            Self::Table(_) => "table",
            Self::Function(_) => "function",
            Self::Coroutine(_) => "thread",
        }
    }

    pub(crate) const fn is_nil(self) -> bool {
        matches!(self, Self::Nil)
    }

    /// # Safety
    /// Lua has written the value, and its object lives as long as the result.
    #[inline]
    pub(super) unsafe fn read(TValue { content, tag }: TValue) -> Self {
        let opaque = |object| FunctionOrCoroutine(object, PhantomData);
        // SAFETY: the tag says which field Lua has written.
        unsafe {
            match tag {
                tag::TYPE_STRING => Self::String(LuaString::new(content.object.cast())),
                tag::TYPE_NUMBER => Self::Number(content.number),
                tag::TYPE_TABLE => Self::Table(Table::new(content.object)),
                tag::TYPE_NIL => Self::Nil,
                tag::TYPE_BOOLEAN => Self::Boolean(content.boolean != 0),
                tag::TYPE_LIGHT_USERDATA => Self::JsonNull,
                tag::TYPE_FUNCTION => Self::Function(opaque(content.object)),
                tag::TYPE_THREAD => Self::Coroutine(opaque(content.object)),
                _ => unreachable!("no script has a value with the tag {tag}"),
            }
        }
    }

    #[inline]
    pub(super) fn to_tvalue(self) -> TValue {
        let object = |tag, object| TValue { content: Content { object }, tag };
        match self {
            Self::Nil => object(tag::TYPE_NIL, null_mut()),
            Self::Boolean(flag) => {
                TValue { content: Content { boolean: flag.into() }, tag: tag::TYPE_BOOLEAN }
            }
            Self::JsonNull => object(tag::TYPE_LIGHT_USERDATA, null_mut()),
            Self::Number(number) => TValue { content: Content { number }, tag: tag::TYPE_NUMBER },
            Self::String(text) => object(tag::TYPE_STRING, text.0.cast()),
            Self::Table(table) => object(tag::TYPE_TABLE, table.0),
            Self::Function(function) => object(tag::TYPE_FUNCTION, function.0),
            Self::Coroutine(coroutine) => object(tag::TYPE_THREAD, coroutine.0),
        }
    }
}

impl<'v> LuaString<'v> {
    /// # Safety
    /// The string lives for `'v`.
    pub(super) const unsafe fn new(header: *mut ffi::StringHeader) -> Self {
        Self(header, PhantomData)
    }

    #[inline]
    pub(crate) const fn bytes(self) -> &'v [u8] {
        // SAFETY: the bytes follow the header, and never change.
        unsafe { std::slice::from_raw_parts(self.0.add(1).cast(), (*self.0).length) }
    }

    /// Converts the string to a number as Lua does for arithmetic.
    pub(crate) fn to_number(self) -> Option<f64> {
        let mut number = 0.0;
        // SAFETY: the string is alive. No Lua error can be raised, because limits are not enforced while Rust code runs.
        (unsafe { ffi::sandbox_to_number(self.0, &mut number) } != 0).then_some(number)
    }
}

impl<'v> Table<'v> {
    /// # Safety
    /// The table lives for `'v`.
    pub(super) const unsafe fn new(object: *mut ffi::LuaHeapObject) -> Self {
        Self(object, PhantomData)
    }

    #[inline]
    pub(crate) fn get(self, key: Value<'v>) -> Value<'v> {
        // SAFETY: table and key are alive, and so is what the table holds.
        unsafe { Value::read(ffi::sandbox_get(self.0, key.to_tvalue())) }
    }

    /// Returns the elements from 1 up to the first nil.
    pub(crate) fn array_elements(self) -> impl Iterator<Item = Value<'v>> {
        let values = (1..u32::MAX).map(move |index| self.get(Value::Number(index.into())));
        values.take_while(|it| !it.is_nil())
    }

    /// Makes the table read-only.
    pub(crate) fn freeze(self) {
        // SAFETY: the table is alive.
        unsafe { ffi::sandbox_freeze(self.0) }
    }
}
