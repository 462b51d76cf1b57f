package io.idemd.spring;

import com.fasterxml.jackson.databind.ObjectMapper;
import io.idemd.Codec;
import java.io.ByteArrayOutputStream;
import java.io.IOException;
import java.lang.reflect.Type;
import java.util.Objects;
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

    private static final class Jackson2 {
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
            // The next release of the application may remove a field, and must still replay.
            var reader = mapper.readerFor(javaType)
                    .without(com.fasterxml.jackson.databind.DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                    .without(com.fasterxml.jackson.databind.DeserializationFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE);
            var writer = mapper.writer()
                    .without(com.fasterxml.jackson.databind.SerializationFeature.WRITE_DATES_AS_TIMESTAMPS);
            return new JsonCodec(
                    javaType.toCanonical(),
                    writer.forType(javaType)::writeValueAsBytes,
                    reader::readValue,
                    (value, sources) -> {
                        var json = new ByteArrayOutputStream();
                        try (var generator =
                                new com.fasterxml.jackson.core.util.JsonGeneratorDelegate(
                                        writer.createGenerator(json), false) {
                                    @Override
                                    public void writeStartObject(Object source) throws IOException {
                                        sources.accept(source);
                                        super.writeStartObject(source);
                                    }
                                }) {
                            writer.writeValue(generator, value);
                        }
                        return PLAIN.readValue(json.toByteArray(), Object.class);
                    });
        }
    }

    private static final class Jackson3 {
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
            var reader = mapper.readerFor(javaType)
                    .without(tools.jackson.databind.DeserializationFeature.FAIL_ON_UNKNOWN_PROPERTIES)
                    .without(DateTimeFeature.ADJUST_DATES_TO_CONTEXT_TIME_ZONE);
            var writer = mapper.writer();
            return new JsonCodec(
                    javaType.toCanonical(),
                    writer.forType(javaType)::writeValueAsBytes,
                    reader::readValue,
                    (value, sources) -> {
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
                        return PLAIN.readValue(json.toByteArray(), Object.class);
                    });
        }
    }
}
