package io.idemd.spring;

import java.util.HashSet;
import java.util.Set;
import java.util.stream.Collectors;
import org.springframework.util.Assert;

/**
 * Rejects a result's type if Jackson cannot create it or one of its parts. Such a method would do its work, and then
 * fail to store the result.
 *
 * <p>The check walks the deserializers that the application's mapper has built, so it respects modules and mix-ins. It
 * trusts a custom deserializer and a type with {@code @JsonTypeInfo}, whose values only {@link JsonCodec} can check.
 */
final class UnreadableTypes {
    private UnreadableTypes() {}

    private static void require(boolean isReadable, String type) {
        Assert.isTrue(
                isReadable,
                "Jackson cannot create a " + type + ", so the result could not be stored. Give an interface or an"
                        + " abstract class @JsonTypeInfo and @JsonSubTypes, and any other class a creator or a module.");
    }

    private static IllegalArgumentException wrongDefinition(Exception error) {
        return new IllegalArgumentException(
                "Jackson cannot read the result's type, so the result could not be stored. " + error.getMessage(),
                error);
    }

    static final class InJackson2 {
        private final com.fasterxml.jackson.databind.SerializationConfig writing;
        private final com.fasterxml.jackson.databind.DeserializationContext context;
        private final Set<Object> seen = new HashSet<>();

        InJackson2(com.fasterxml.jackson.databind.ObjectMapper mapper) {
            writing = mapper.getSerializationConfig();
            context = ((com.fasterxml.jackson.databind.deser.DefaultDeserializationContext)
                            mapper.getDeserializationContext())
                    .createDummyInstance(mapper.getDeserializationConfig());
        }

        void reject(com.fasterxml.jackson.databind.JavaType type) {
            try {
                check(type, context.findRootValueDeserializer(type));
            } catch (com.fasterxml.jackson.databind.JsonMappingException e) {
                throw wrongDefinition(e);
            }
        }

        private void check(
                com.fasterxml.jackson.databind.JavaType type, com.fasterxml.jackson.databind.JsonDeserializer<?> reader)
                throws com.fasterxml.jackson.databind.JsonMappingException {
            switch (reader) {
                case com.fasterxml.jackson.databind.deser.AbstractDeserializer _,
                        com.fasterxml.jackson.databind.deser.impl.UnsupportedTypeDeserializer _ ->
                    require(false, reader.handledType().getName());
                case com.fasterxml.jackson.databind.deser.BeanDeserializerBase bean -> checkBean(bean);
                case com.fasterxml.jackson.databind.deser.std.ContainerDeserializerBase<?> container
                when hasPlainContent(type) -> check(type.getContentType(), container.getContentDeserializer());
                case com.fasterxml.jackson.databind.deser.std.ReferenceTypeDeserializer<?> _
                when hasPlainContent(type) -> reject(type.getContentType());
                case null, default -> {}
            }
        }

        private boolean hasPlainContent(com.fasterxml.jackson.databind.JavaType type)
                throws com.fasterxml.jackson.databind.JsonMappingException {
            var content = type.getContentType();
            return content != null
                    && !content.hasHandlers()
                    && context.getFactory().findTypeDeserializer(context.getConfig(), content) == null;
        }

        private void checkBean(com.fasterxml.jackson.databind.deser.BeanDeserializerBase bean)
                throws com.fasterxml.jackson.databind.JsonMappingException {
            var creator = bean.getValueInstantiator();
            if (!seen.add(bean.getValueType()) || creator.canCreateUsingDelegate()) {
                return;
            }
            require(
                    creator.canInstantiate() || creator.canCreateFromBigInteger() || creator.canCreateFromBigDecimal(),
                    bean.handledType().getName());
            Set<String> written = writing.introspect(bean.getValueType()).findProperties().stream()
                    .filter(property -> property.couldSerialize())
                    .map(property -> property.getName())
                    .collect(Collectors.toSet());
            for (var properties = bean.properties(); properties.hasNext(); ) {
                var property = properties.next();
                if (written.contains(property.getName())
                        && !property.hasValueTypeDeserializer()
                        && !(property instanceof com.fasterxml.jackson.databind.deser.impl.InnerClassProperty)) {
                    check(property.getType(), property.getValueDeserializer());
                }
            }
        }
    }

    static final class InJackson3 {
        private final tools.jackson.databind.introspect.ClassIntrospector writing;
        private final tools.jackson.databind.DeserializationContext context;
        private final Set<Object> seen = new HashSet<>();

        InJackson3(tools.jackson.databind.ObjectMapper mapper) {
            writing = mapper.serializationConfig().classIntrospectorInstance();
            // A parser is the only public source of a context.
            try (var parser = mapper.createParser("")) {
                context = (tools.jackson.databind.DeserializationContext) parser.objectReadContext();
            }
        }

        void reject(tools.jackson.databind.JavaType type) {
            try {
                check(type, context.findRootValueDeserializer(type));
            } catch (tools.jackson.databind.DatabindException e) {
                throw wrongDefinition(e);
            }
        }

        private void check(tools.jackson.databind.JavaType type, tools.jackson.databind.ValueDeserializer<?> reader) {
            switch (reader) {
                case tools.jackson.databind.deser.AbstractDeserializer _,
                        tools.jackson.databind.deser.impl.UnsupportedTypeDeserializer _ ->
                    require(false, reader.handledType().getName());
                case tools.jackson.databind.deser.bean.BeanDeserializerBase bean -> checkBean(bean);
                case tools.jackson.databind.deser.std.ContainerDeserializerBase<?> container
                when hasPlainContent(type) -> check(type.getContentType(), container.getContentDeserializer());
                case tools.jackson.databind.deser.std.ReferenceTypeDeserializer<?> _
                when hasPlainContent(type) -> reject(type.getContentType());
                case null, default -> {}
            }
        }

        private boolean hasPlainContent(tools.jackson.databind.JavaType type) {
            var content = type.getContentType();
            return content != null && !content.hasHandlers() && context.findTypeDeserializer(content) == null;
        }

        private void checkBean(tools.jackson.databind.deser.bean.BeanDeserializerBase bean) {
            var type = bean.getValueType();
            var creator = bean.getValueInstantiator();
            if (!seen.add(type) || creator.canCreateUsingDelegate()) {
                return;
            }
            require(
                    creator.canInstantiate() || creator.canCreateFromBigInteger() || creator.canCreateFromBigDecimal(),
                    bean.handledType().getName());
            var description = writing.introspectForSerialization(type, writing.introspectClassAnnotations(type));
            Set<String> written = description.findProperties().stream()
                    .filter(property -> property.couldSerialize())
                    .map(property -> property.getName())
                    .collect(Collectors.toSet());
            for (var properties = bean.properties(); properties.hasNext(); ) {
                var property = properties.next();
                if (written.contains(property.getName())
                        && !property.hasValueTypeDeserializer()
                        && !(property instanceof tools.jackson.databind.deser.impl.InnerClassProperty)) {
                    check(property.getType(), property.getValueDeserializer());
                }
            }
        }
    }
}
