package io.idemd.spring;

import jakarta.servlet.http.Part;
import java.io.InputStream;
import java.io.Reader;
import java.lang.reflect.Method;
import java.util.Arrays;
import java.util.List;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.Stream;
import org.springframework.core.MethodParameter;
import org.springframework.core.ResolvableType;
import org.springframework.core.annotation.AnnotatedElementUtils;
import org.springframework.core.annotation.AnnotatedMethod;
import org.springframework.http.HttpEntity;
import org.springframework.util.Assert;
import org.springframework.web.bind.annotation.ModelAttribute;
import org.springframework.web.bind.annotation.RequestBody;
import org.springframework.web.bind.annotation.RequestMapping;
import org.springframework.web.bind.annotation.RequestPart;
import org.springframework.web.multipart.MultipartFile;
import org.springframework.web.multipart.MultipartRequest;
import org.springframework.web.service.annotation.HttpExchange;

/** The checked options of a controller's method. The scope can be null. */
record Route(
        KeyExpression scope,
        boolean isKeyRequired,
        boolean isRepeatable,
        boolean comparesBody,
        Set<Integer> releaseStatus) {
    static Route of(Method method, Idempotent annotation, KeyExpression scope, List<KeyExpression> fingerprint) {
        Assert.isTrue(
                AnnotatedElementUtils.hasAnnotation(method, RequestMapping.class)
                        || AnnotatedElementUtils.hasAnnotation(method, HttpExchange.class),
                "The controller's method has no request mapping, so its user is unknown. Move it to a service.");
        Set<Integer> releaseStatus =
                Arrays.stream(annotation.releaseStatus()).boxed().collect(Collectors.toUnmodifiableSet());
        Assert.isTrue(
                releaseStatus.stream().allMatch(status -> status >= 200 && status <= 599),
                "releaseStatus needs statuses from 200 to 599.");
        List<Integer> bodies = Stream.of(new AnnotatedMethod(method).getMethodParameters())
                .filter(Route::isBody)
                .map(MethodParameter::getParameterIndex)
                .toList();
        for (int index : bodies) {
            Assert.isTrue(
                    fingerprint.isEmpty() || fingerprint.stream().anyMatch(part -> part.reads(index)),
                    "The fingerprint omits the body #p" + index
                            + ", so another request would get this result. Remove the fingerprint to compare the whole body.");
        }
        return new Route(
                scope, annotation.keyRequired(), annotation.repeatable(), fingerprint.isEmpty(), releaseStatus);
    }

    private static boolean isBody(MethodParameter parameter) {
        ResolvableType type = ResolvableType.forMethodParameter(parameter);
        return Stream.of(RequestBody.class, RequestPart.class, ModelAttribute.class)
                        .anyMatch(parameter::hasParameterAnnotation)
                || Stream.concat(Stream.of(type, type.getComponentType()), Stream.of(type.getGenerics()))
                        .anyMatch(each -> Signatures.isAny(
                                each.toClass(),
                                HttpEntity.class,
                                MultipartFile.class,
                                MultipartRequest.class,
                                Part.class,
                                InputStream.class,
                                Reader.class));
    }
}
