package io.idemd.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.Codec;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.io.OutputStream;
import java.lang.reflect.Type;
import java.util.HashMap;
import java.util.Map;
import java.util.Objects;
import java.util.function.BiConsumer;
import java.util.function.Consumer;
import org.springframework.beans.factory.BeanFactory;
import org.springframework.util.Assert;
import org.springframework.util.ClassUtils;
import tools.jackson.core.JsonGenerator;
import tools.jackson.databind.cfg.DateTimeFeature;
import tools.jackson.databind.json.JsonMapper;

/** Creates codecs from the application's Jackson mapper, or else from a default mapper. */
final class JsonCodecs {
    private static final boolean HAS_JACKSON_2 = isPresent("com.fasterxml.jackson.databind.ObjectMapper");
    private static final boolean HAS_JACKSON_3 = isPresent("tools.jackson.databind.json.JsonMapper");

    private JsonCodecs() {}

    /** The type can use the type variables of {@code declaring}, a supertype of {@code target}. */
    static Codec<Object> of(Type type, Class<?> declaring, Class<?> target, BeanFactory beans) {
        Assert.state(HAS_JACKSON_2 || HAS_JACKSON_3, "The starter needs Jackson. Add spring-boot-starter-json.");
        boolean usesJackson2 =
                !HAS_JACKSON_3 || HAS_JACKSON_2 && Jackson3.bean(beans) == null && Jackson2.bean(beans) != null;
        return usesJackson2
                ? Jackson2.codec(type, declaring, target, beans)
                : Jackson3.codec(type, declaring, target, beans);
    }

    private static boolean isPresent(String name) {
        return ClassUtils.isPresent(name, JsonCodecs.class.getClassLoader());
    }

    private record Jackson2(
            com.fasterxml.jackson.databind.JavaType type,
            com.fasterxml.jackson.databind.ObjectReader reader,
            com.fasterxml.jackson.databind.ObjectWriter writer)
            implements JsonCodec.Mapper {
        static final ObjectMapper PLAIN = new ObjectMapper()
                .enable(com.fasterxml.jackson.databind.DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS);

        static ObjectMapper bean(BeanFactory beans) {
            return beans.getBeanProvider(ObjectMapper.class).getIfUnique();
        }

        static Codec<Object> codec(Type type, Class<?> declaring, Class<?> target, BeanFactory beans) {
            var mapper = Objects.requireNonNullElseGet(bean(beans), () -> new ObjectMapper().findAndRegisterModules());
            var variables =
                    mapper.constructType(target).findSuperType(declaring).getBindings();
            var javaType = mapper.getTypeFactory().resolveMemberType(type, variables);
            new UnreadableTypes.InJackson2(mapper).reject(javaType);
            // The next release of the application may add or remove a field, and must still replay.
            var reader = mapper.readerFor(javaType)
                    .without(com.fasterxml.jackson.databind.DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                    .without(com.fasterxml.jackson.databind.DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
                    .without(com.fasterxml.jackson.databind.DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE);
            var writer = mapper.writer()
                    .without(com.fasterxml.jackson.databind.SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);
            return new JsonCodec(javaType.toCanonical(), new Jackson2(javaType, reader, writer));
        }

        @Override
        public byte[] write(Object value) throws IOException {
            return writer.forType(type).writeValueAsBytes(value);
        }

        @Override
        public Object read(byte[] json) throws IOException {
            return reader.readValue(json);
        }

        @Override
        public Object parse(byte[] json) throws IOException {
            return PLAIN.readValue(json, Object.class);
        }

        @Override
        public byte[] writeUndeclared(Object value, Consumer<Object> sources) throws IOException {
            var json = new ByteArrayOutputStream();
            try (var generator =
                    new com.fasterxml.jackson.core.util.JsonGeneratorDelegate(writer.createGenerator(json), false) {
                        @Override
                        public void writeStartObject(Object source) throws IOException {
                            sources.accept(source);
                            super.writeStartObject(source);
                        }
                    }) {
                writer.writeValue(generator, value);
            }
            return json.toByteArray();
        }

        @Override
        public void locate(Object value, BiConsumer<String, Object> sources) throws IOException {
            var discarding = writer.createGenerator(OutputStream.nullOutputStream());
            try (var generator = new com.fasterxml.jackson.core.util.JsonGeneratorDelegate(discarding, false) {
                @Override
                public void writeEndObject() throws IOException {
                    var object = getOutputContext();
                    sources.accept(object.getParent().pathAsPointer().toString(), object.getCurrentValue());
                    super.writeEndObject();
                }
            }) {
                writer.forType(type).writeValue(generator, value);
            }
        }

        @Override
        public Map<String, String> names(Class<?> bean) {
            var config = reader.getConfig();
            var properties = config.introspect(config.constructType(bean)).findProperties();
            var names = new HashMap<String, String>();
            for (var property : properties) {
                names.put(property.getName(), property.getName());
                var member = property.getPrimaryMember();
                var aliases = member == null
                        ? null
                        : config.getAnnotationIntrospector().findPropertyAliases(member);
                if (aliases != null) {
                    aliases.forEach(alias -> names.putIfAbsent(alias.getSimpleName(), property.getName()));
                }
            }
            return names;
        }
    }

    private record Jackson3(
            tools.jackson.databind.JavaType type,
            tools.jackson.databind.ObjectReader reader,
            tools.jackson.databind.ObjectWriter writer)
            implements JsonCodec.Mapper {
        static final JsonMapper PLAIN = JsonMapper.builder()
                .enable(tools.jackson.databind.DeserializationFeature.USE_BIG_DECIMAL_FOR_FLOATS)
                .build();

        static JsonMapper bean(BeanFactory beans) {
            return beans.getBeanProvider(JsonMapper.class).getIfUnique();
        }

        static Codec<Object> codec(Type type, Class<?> declaring, Class<?> target, BeanFactory beans) {
            var mapper = Objects.requireNonNullElseGet(
                    bean(beans), () -> JsonMapper.builder().findAndAddModules().build());
            var variables =
                    mapper.constructType(target).findSuperType(declaring).getBindings();
            var javaType = mapper.getTypeFactory().resolveMemberType(type, variables);
            new UnreadableTypes.InJackson3(mapper).reject(javaType);
            var reader = mapper.readerFor(javaType)
                    .without(tools.jackson.databind.DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                    .without(tools.jackson.databind.DeserializationFeature.FAIL_ON_NULL_FOR_PRIMITIVES)
                    .without(DateTimeFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE);
            var writer = mapper.writer();
            return new JsonCodec(javaType.toCanonical(), new Jackson3(javaType, reader, writer));
        }

        @Override
        public byte[] write(Object value) {
            return writer.forType(type).writeValueAsBytes(value);
        }

        @Override
        public Object read(byte[] json) {
            return reader.readValue(json);
        }

        @Override
        public Object parse(byte[] json) {
            return PLAIN.readValue(json, Object.class);
        }

        @Override
        public byte[] writeUndeclared(Object value, Consumer<Object> sources) {
            var json = new ByteArrayOutputStream();
            try (var generator =
                    new tools.jackson.core.util.JsonGeneratorDelegate(writer.createGenerator(json), false) {
                        @Override
                        public JsonGenerator writeStartObject(Object source) {
                            sources.accept(source);
                            return super.writeStartObject(source);
                        }
                    }) {
                writer.writeValue(generator, value);
            }
            return json.toByteArray();
        }

        @Override
        public void locate(Object value, BiConsumer<String, Object> sources) {
            var discarding = writer.createGenerator(OutputStream.nullOutputStream());
            try (var generator = new tools.jackson.core.util.JsonGeneratorDelegate(discarding, false) {
                @Override
                public JsonGenerator writeEndObject() {
                    var object = streamWriteContext();
                    sources.accept(object.getParent().pathAsPointer().toString(), object.currentValue());
                    return super.writeEndObject();
                }
            }) {
                writer.forType(type).writeValue(generator, value);
            }
        }

        @Override
        public Map<String, String> names(Class<?> bean) {
            var config = reader.getConfig();
            var introspector = config.classIntrospectorInstance();
            var beanType = config.constructType(bean);
            var properties = introspector
                    .introspectForDeserialization(beanType, introspector.introspectClassAnnotations(beanType))
                    .findProperties();
            var names = new HashMap<String, String>();
            for (var property : properties) {
                names.put(property.getName(), property.getName());
                var member = property.getPrimaryMember();
                var aliases = member == null
                        ? null
                        : config.getAnnotationIntrospector().findPropertyAliases(config, member);
                if (aliases != null) {
                    aliases.forEach(alias -> names.putIfAbsent(alias.getSimpleName(), property.getName()));
                }
            }
            return names;
        }
    }
}
